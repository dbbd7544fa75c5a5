package archive

import (
	"errors"
	"io"

	"github.com/skein-dev/skein/cli/internal/client"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// ChunkSize is the maximum payload of one message, in bytes.
const ChunkSize = 64 << 10

// ChunkWriter sends each write as a message on Stream.
type ChunkWriter struct {
	Stream skeinv1connect.InsideServiceCopyInClientStream
}

// ErrStreamClosed indicates that the server ended the call. The response has the reason.
var ErrStreamClosed = errors.New("stream closed by the server")

func (c ChunkWriter) Write(b []byte) (int, error) {
	if c.Stream.Send(&skeinv1.CopyInRequest{Chunk: append([]byte(nil), b...)}) != nil {
		return 0, ErrStreamClosed
	}
	return len(b), nil
}

// A Stream delivers a tar archive from a container or a snapshot.
type Stream interface {
	Receive() (*skeinv1.CopyOutResponse, error)
}

// StreamReader reads a tar archive from a Stream.
type StreamReader struct {
	Warn   func(notice string) // reports a file that was skipped
	Stream Stream
	rest   []byte
}

// Peek returns the next unread chunk without consuming it, blocking until one arrives.
func (t *StreamReader) Peek() ([]byte, error) {
	for len(t.rest) == 0 {
		msg, err := t.Stream.Receive()
		if IsCleanEOF(err) { // readers expect an unwrapped io.EOF
			err = io.EOF
		}
		if err != nil {
			return nil, err
		}
		if msg.GetNotice() != "" {
			t.Warn(msg.GetNotice())
		}
		t.rest = msg.GetChunk()
	}
	return t.rest, nil
}

func (t *StreamReader) Read(b []byte) (int, error) {
	rest, err := t.Peek()
	n := copy(b, rest)
	t.rest = t.rest[n:]
	return n, err
}

func IsCleanEOF(err error) bool {
	var unreachable *client.UnreachableError
	return errors.Is(err, io.EOF) && !errors.As(err, &unreachable)
}
