package images_test

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// fakeStream returns its messages and then a wrapped io.EOF, as a connection does.
type fakeStream [][]byte

func (e *fakeStream) Receive() (*skeinv1.ImportImageRequest, error) {
	if len(*e) == 0 {
		return nil, fmt.Errorf("unknown: %w", io.EOF)
	}
	msg := &skeinv1.ImportImageRequest{Chunk: (*e)[0]}
	*e = (*e)[1:]
	return msg, nil
}

func TestChunksEndsWithStream(t *testing.T) {
	t.Parallel()
	var buf bytes.Buffer
	if err := tar.NewWriter(&buf).Close(); err != nil {
		t.Fatal(err)
	}
	r := &backend.Chunks[*skeinv1.ImportImageRequest]{Stream: &fakeStream{buf.Bytes()[:100], nil, buf.Bytes()[100:]}}
	tr := tar.NewReader(r)
	if _, err := tr.Next(); !errors.Is(err, io.EOF) {
		t.Fatalf("empty archive: got %v, want EOF", err)
	}
	if n, err := io.Copy(io.Discard, r); n != 0 || err != nil {
		t.Errorf("after the end: %d bytes, %v, want none", n, err)
	}
	if r.BytesRead != int64(buf.Len()) {
		t.Errorf("counted %d bytes, want %d", r.BytesRead, buf.Len())
	}
}
