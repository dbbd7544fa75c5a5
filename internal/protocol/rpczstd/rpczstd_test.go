package rpczstd

import (
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
)

func compress(t *testing.T, c *Compressor, message string) []byte {
	t.Helper()
	var out bytes.Buffer
	w, err := c.Compress(&out)
	if err != nil {
		t.Fatal(err)
	}

	_, err = io.WriteString(w, message)
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func decompress(c *Compressor, data []byte) (string, error) {
	r, err := c.Decompress(bytes.NewBuffer(data))
	if err != nil {
		return "", err
	}

	message, err := io.ReadAll(r)
	return string(message), errors.Join(err, r.Close())
}

func TestMessagesSurviveReuse(t *testing.T) {
	var c Compressor
	for _, message := range []string{strings.Repeat("order ", window), "", "a", strings.Repeat("upload ", 1000)} {
		data := compress(t, &c, message)
		if len(data) > 64+len(message)/10 {
			t.Errorf("%d bytes were compressed to %d", len(message), len(data))
		}

		if _, err := decompress(&c, data[:len(data)-1]); err == nil {
			t.Errorf("a truncated message of %d bytes was accepted", len(message))
		}
		if got, err := decompress(&c, data); err != nil || got != message {
			t.Errorf("got %d bytes and the error %v, want the original %d bytes", len(got), err, len(message))
		}
	}
}
