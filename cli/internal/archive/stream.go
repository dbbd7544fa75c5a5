package archive

import (
	"errors"
	"io"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// ChunkSize bounds the data of one message, in bytes.
const ChunkSize = 64 << 10

// ChunkWriter sends what is written to it.
type ChunkWriter struct {
	Stream skeinv1connect.InsideServiceCopyInClientStream
}

// ErrStreamClosed says that the other side has ended the call, and tells why.
var ErrStreamClosed = errors.New("the call was ended")

func (c ChunkWriter) Write(b []byte) (int, error) {
	if c.Stream.Send(&skeinv1.CopyInRequest{Chunk: append([]byte(nil), b...)}) != nil {
		return 0, ErrStreamClosed
	}
	return len(b), nil
}

// StreamReader is the tar that a stream brings.
type StreamReader struct {
	Session *cmdutil.Session
	Stream  skeinv1connect.InsideServiceCopyOutClientStream
	rest    []byte
}

// Peek waits for the next part.
func (t *StreamReader) Peek() ([]byte, error) {
	for len(t.rest) == 0 {
		msg, err := t.Stream.Receive()
		if OnlyEOF(err) { // which may say more than that
			err = io.EOF
		}
		if err != nil {
			return nil, err
		}
		if msg.GetNotice() != "" {
			t.Session.WarnSkipped(msg.GetNotice())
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

func OnlyEOF(err error) bool {
	var gone *client.UnreachableError
	return errors.Is(err, io.EOF) && !errors.As(err, &gone)
}
