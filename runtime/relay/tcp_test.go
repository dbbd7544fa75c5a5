package relay

import (
	"bytes"
	"io"
	"math/rand/v2"
	"net"
	"testing"
)

// connectedPair returns both ends of a connection over loopback.
func connectedPair(t *testing.T) (dialed, accepted *net.TCPConn) {
	t.Helper()
	listener, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = listener.Close() })

	dialed, err = net.DialTCP("tcp4", nil, listener.Addr().(*net.TCPAddr))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = dialed.Close() })

	accepted, err = listener.AcceptTCP()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = accepted.Close() })
	return dialed, accepted
}

func TestPassCopiesStreamsOfAnySize(t *testing.T) {
	for _, size := range []int{0, 1, smallMessage, smallMessage + 1, 1 << 20} {
		want := make([]byte, size)
		_, _ = rand.NewChaCha8([32]byte{1}).Read(want)
		client, from := connectedPair(t)
		to, service := connectedPair(t)

		go pass(to, from)
		go func() {
			_, _ = client.Write(want) // the comparison shows a failure
			_ = client.CloseWrite()
		}()

		got, err := io.ReadAll(service)
		if err != nil || !bytes.Equal(got, want) {
			t.Errorf("of %d bytes, %d have arrived or differ; error: %v", size, len(got), err)
		}
	}
}
