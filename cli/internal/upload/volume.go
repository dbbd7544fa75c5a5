package upload

import (
	"context"
	"errors"
	"io"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/volumearchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A SourceError reports that the data of an upload could not be read. The claim is then unchanged.
type SourceError struct{ Err error }

func (e *SourceError) Error() string { return e.Err.Error() }

func (e *SourceError) Unwrap() error { return e.Err }

// A Volume is one attempt to replace the volume of a claim. The claim changes only once all data is durable.
type Volume struct {
	Cluster *client.Cluster
	Start   *skeinv1.RestoreVolumeStart // its number of archives is set by the upload
	// Sent is called after the last message, before the wait for the response. It may be nil.
	Sent func()
}

// FromArchives sends a full archive, and optionally its changes. If Start names a backup in a bucket,
// there are none. It may return a *SourceError.
func (v Volume) FromArchives(ctx context.Context, archives ...io.Reader) (*skeinv1.RestoreVolumeResponse, error) {
	ctx, cancel := context.WithCancel(ctx) // makes the node discard a partial volume
	defer cancel()

	stream, err := v.Cluster.RestoreVolume(ctx)
	if err != nil {
		return nil, err
	}

	v.Start.Archives = int32(len(archives))
	if stream.Send(&skeinv1.RestoreVolumeRequest{Start: v.Start}) == nil {
		err := SendArchives(archives, func(chunk []byte, next bool) error {
			return stream.Send(&skeinv1.RestoreVolumeRequest{Chunk: chunk, Next: next})
		})
		if err != nil {
			return nil, err
		}
	}

	if v.Sent != nil {
		v.Sent()
	}
	return stream.CloseAndReceive()
}

// FromFiles sends the files that fill adds to an archive. It returns only after fill has, and returns an
// error of fill as a *SourceError.
func (v Volume) FromFiles(
	ctx context.Context, about volumearchive.About, fill func(context.Context, *volumearchive.Writer) error,
) (*skeinv1.RestoreVolumeResponse, error) {
	fillCtx, stopFill := context.WithCancel(ctx)
	reader, writer := io.Pipe()
	packed := make(chan struct{})
	go func() {
		defer close(packed)
		_ = writer.CloseWithError(pack(fillCtx, writer, about, fill)) // always nil
	}()

	out, err := v.FromArchives(ctx, reader)

	// The server may have ended the call early.
	stopFill()
	_ = reader.Close() // always nil
	<-packed
	return out, err
}

func pack(ctx context.Context, to io.Writer, about volumearchive.About, fill func(context.Context, *volumearchive.Writer) error) error {
	w, err := volumearchive.NewWriter(to, about)
	if err != nil {
		return err
	}
	if err := fill(ctx, w); err != nil {
		return err
	}
	return w.Close()
}

// SendArchives passes the data of archives to send, which must not retain it. next announces the next
// archive. SendArchives returns only a *SourceError. After a failed send it returns nil, because the
// stream's response has the cause.
func SendArchives(archives []io.Reader, send func(chunk []byte, next bool) error) error {
	buffer := make([]byte, ChunkSize)
	for i, archive := range archives {
		if i > 0 && send(nil, true) != nil {
			return nil //nolint:nilerr // the response reports send errors
		}

		for {
			n, err := archive.Read(buffer)
			if n > 0 && send(buffer[:n], false) != nil {
				return nil //nolint:nilerr // the response reports send errors
			}
			if err == io.EOF { // an error that wraps io.EOF reports a truncated source
				break
			}
			if err != nil {
				return &SourceError{Err: err}
			}
		}
	}
	return nil
}

// IsSourceError reports whether err is a *SourceError.
func IsSourceError(err error) bool {
	_, ok := errors.AsType[*SourceError](err)
	return ok
}
