package registry

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/containerd/containerd/v2/core/remotes/docker"
	"github.com/containerd/log"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/skein-dev/skein/runtime/image"
)

// unknownSize stands in for an unknown size, because containerd requires one. It is larger than any
// blob.
const unknownSize = 1 << 50

// Blob reads a manifest or a blob from offset on. It returns once the first byte has arrived.
func (s *Source) Blob(ctx context.Context, d image.Descriptor, offset int64) (out io.ReadCloser, err error) {
	desc := ocispec.Descriptor{Digest: digest.Digest(d.Digest), MediaType: d.MediaType, Size: d.Size}
	if desc.Size == 0 {
		desc.Size = unknownSize
	}
	err = s.tryHosts(log.WithLogger(ctx, s.log), docker.HostCapabilityPull, func(ctx context.Context, e *session) error {
		rc, err := e.open(ctx, desc, offset)
		if err == nil {
			out = &stream{Reader: rc, Closer: rc, source: s, ctx: ctx}
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return out, nil
}

// open reads a blob from offset on. If the host does not support ranges, it reads from the start
// and skips to offset.
func (e *session) open(ctx context.Context, desc ocispec.Descriptor, offset int64) (io.ReadCloser, error) {
	rc, err := e.openAt(ctx, desc, offset)
	if err == nil || offset == 0 || errorRecorderFrom(ctx).status() != http.StatusRequestedRangeNotSatisfiable {
		return rc, err
	}
	if rc, err = e.openAt(ctx, desc, 0); err != nil {
		return nil, err
	}
	if _, err := io.CopyN(io.Discard, rc, offset); err != nil {
		return nil, errors.Join(err, rc.Close())
	}
	return rc, nil
}

func (e *session) openAt(ctx context.Context, desc ocispec.Descriptor, offset int64) (io.ReadCloser, error) {
	rc, err := e.fetcher.Fetch(ctx, desc)
	if err != nil {
		return nil, err
	}
	if seeker, ok := rc.(io.Seeker); ok && offset > 0 {
		if _, err := seeker.Seek(offset, io.SeekStart); err != nil {
			return nil, errors.Join(err, rc.Close())
		}
	}
	r := bufio.NewReader(rc)
	if _, err := r.Peek(1); err != nil && !errors.Is(err, io.EOF) { // containerd sends the request on the first read
		return nil, errors.Join(err, rc.Close())
	}
	return &peekedReader{r, rc}, nil
}

type peekedReader struct {
	io.Reader
	io.Closer
}

// stream converts read errors to an *Error.
type stream struct {
	io.Reader
	io.Closer
	source *Source
	ctx    context.Context // from Blob; valid while the blob is read
}

// From returns the registry host for display.
func (b *stream) From() string { return b.source.host }

func (b *stream) Read(p []byte) (int, error) {
	n, err := b.Reader.Read(p)
	if err == nil || errors.Is(err, io.EOF) {
		return n, err
	}
	b.source.Avoid()
	err = b.source.explain(b.ctx, errorRecorderFrom(b.ctx), err)
	var e *Error
	if errors.As(err, &e) && e.Status == http.StatusRequestedRangeNotSatisfiable {
		// containerd tried to resume the transfer, but the host does not support ranges.
		err = &Error{Host: e.Host, Err: io.ErrUnexpectedEOF}
	}
	return n, err
}
