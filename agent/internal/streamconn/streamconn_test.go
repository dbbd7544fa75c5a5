package streamconn

import (
	"bytes"
	"errors"
	"io"
	"testing"
)

// chanConn returns one side of a call that is backed by channels.
func chanConn(in <-chan []byte, out chan<- []byte, end error) *Conn {
	return New(func() ([]byte, error) {
		if data, open := <-in; open {
			return data, nil
		}
		return nil, end
	}, func(p []byte) error { out <- p; return nil }, func() error { close(out); return nil })
}

func TestRoundTrip(t *testing.T) {
	aToB := make(chan []byte, 1)
	bToA := make(chan []byte, 1)
	a, b := chanConn(bToA, aToB, io.EOF), chanConn(aToB, bToA, io.EOF)
	want := bytes.Repeat([]byte("0123456789"), MaxMessage/4)
	go func() {
		_, _ = a.Write(want)
		_ = a.Close()
		_ = a.Close() // a second Close is a no-op
	}()
	got, err := io.ReadAll(b)
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("ReadAll() returned %d of %d bytes and error %v, want the written data", len(got), len(want), err)
	}
}

func TestWriteReturnsCloseReason(t *testing.T) {
	refused := errors.New("refused")
	responses := [][]byte{[]byte("so far")}
	c := New(func() ([]byte, error) {
		if len(responses) == 0 {
			return nil, refused
		}
		next := responses[0]
		responses = responses[1:]
		return next, nil
	}, func([]byte) error { return io.EOF }, nil)
	if _, err := c.Write([]byte("x")); !errors.Is(err, refused) {
		t.Errorf("Write: got %v, want %v", err, refused)
	}
	got, err := io.ReadAll(c)
	if string(got) != "so far" || !errors.Is(err, refused) {
		t.Errorf("ReadAll() = %q, %v, want the buffered data and the close reason", got, err)
	}
}
