package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/containerd/containerd/v2/core/content"
	"github.com/distribution/reference"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sync/errgroup"
)

// Fetcher provides blobs, from a registry or from other nodes. Its data is not trusted.
type Fetcher interface {
	// Blob reads blob d from the byte offset to its end. Only the digest of d is required; the size
	// and media type are set if known. ctx stays valid until the reader is closed. The error may
	// implement RetryError, and the reader may implement NamedReader.
	Blob(ctx context.Context, d Descriptor, offset int64) (io.ReadCloser, error)
}

// RetryError is an error from a Fetcher that says whether to retry, and after what delay.
type RetryError interface {
	error
	ShouldRetry() (after time.Duration, ok bool)
}

// NamedReader is a reader that reports its source for display.
type NamedReader interface{ From() string }

// Rejecter is a Fetcher that is notified when it has served a corrupt blob, so that it can use
// another source for the retry.
type Rejecter interface{ Reject(d Descriptor) }

// maxParallelLayers limits the concurrent layer downloads of one image.
const maxParallelLayers = 3

var errStalled = errors.New("download stalled")

// Fetch downloads the missing blobs of an image, verifies their digests, unpacks the image and tags
// it as ref. Only the digest and media type of desc are used. An interrupted layer is resumed, in
// this call or a later one. Each layer is unpacked as soon as it and the layers below it are
// complete. If progress is not nil, it receives updates.
func (s *Store) Fetch(ctx context.Context, ref string, desc Descriptor, from Fetcher, progress *Progress) error {
	named, err := parse(ref)
	if err != nil {
		return err
	}
	root, err := parseDigest(desc.Digest)
	if err != nil {
		return err
	}
	if pinned, ok := named.(reference.Digested); ok && pinned.Digest() != root {
		return invalid("reference %s does not match digest %s", reference.FamiliarString(named), root)
	}
	unleased := s.context(ctx)
	ctx, release, err := s.lease(unleased)
	if err != nil {
		return err
	}
	defer release()
	t, err := s.walk(ctx, ocispec.Descriptor{Digest: root, MediaType: desc.MediaType}, func(ctx context.Context, d ocispec.Descriptor) ([]byte, error) {
		return s.fetchSmall(ctx, d, from)
	})
	if err != nil {
		return err
	}
	if err := s.fetchLayers(unleased, ctx, t, from, progress); err != nil {
		return err
	}
	if err := s.retain(ctx, t); err != nil {
		return err
	}
	if err := s.record(ctx, named.String(), t); err != nil {
		return err
	}
	s.log.Info("image fetched", "image", reference.FamiliarString(named), "digest", root.String())
	return nil
}

// fetchLayers downloads the layers of an image and unpacks them concurrently.
func (s *Store) fetchLayers(unleased, leased context.Context, t *tree, from Fetcher, progress *Progress) error {
	progress.expect(t.layers())
	group, groupCtx := errgroup.WithContext(unleased)
	ready := make([]chan struct{}, len(t.layers()))
	for i := range ready {
		ready[i] = make(chan struct{})
	}
	group.Go(func() error {
		return s.unpack(withLeaseFrom(groupCtx, leased), t, func(i int) error {
			select {
			case <-ready[i]:
				return nil
			case <-groupCtx.Done():
				return context.Cause(groupCtx)
			}
		}, progress)
	})
	slots := make(chan struct{}, maxParallelLayers)
	for i, layer := range t.layers() {
		select {
		case slots <- struct{}{}:
		case <-groupCtx.Done():
		}
		if groupCtx.Err() != nil {
			break
		}
		group.Go(func() error {
			defer func() { <-slots }()
			if err := s.fetchLayer(groupCtx, withLeaseFrom(groupCtx, leased), layer, from, progress); err != nil {
				return fmt.Errorf("layer %s: %w", layer.Digest, err)
			}
			close(ready[i])
			return nil
		})
	}
	return group.Wait()
}

// fetchSmall returns a manifest or configuration, downloading it if necessary.
func (s *Store) fetchSmall(ctx context.Context, d ocispec.Descriptor, from Fetcher) ([]byte, error) {
	data, err := s.readStored(ctx, d)
	if err == nil {
		if exists, err := s.holdBlob(ctx, d.Digest); exists || err != nil {
			return data, err
		}
		_, err = s.writeJSON(ctx, data) // collected since it was read
		return data, err
	}
	if !errors.Is(err, ErrNotFound) {
		return nil, err
	}
	limit := s.opt.Limits.JSONBytes
	err = s.retry(ctx, from, d, func() (progressed bool, err error) {
		err = s.pull(ctx, from, d, 0, nil, func(r io.Reader) error {
			data, err = io.ReadAll(io.LimitReader(r, limit+1))
			return err
		})
		if err != nil {
			return false, err
		}
		if int64(len(data)) > limit {
			return false, invalid("document is larger than %d bytes", limit)
		}
		if got := digest.FromBytes(data); got != d.Digest {
			return false, invalid("download is corrupt: its digest is %s", got)
		}
		return true, nil
	})
	if err != nil {
		return nil, err
	}
	_, err = s.writeJSON(ctx, data)
	return data, err
}

// fetchLayer downloads one layer, unless a concurrent call has already done so. The lease in the
// context leased protects the complete layer from garbage collection. A partial download is not
// leased, so that it outlives this attempt; containerd keeps it for a day.
func (s *Store) fetchLayer(ctx, leased context.Context, layer ocispec.Descriptor, from Fetcher, progress *Progress) error {
	unlock, err := s.locks.lock(ctx, layer.Digest.String())
	if err != nil {
		return err
	}
	defer unlock()
	if exists, err := s.holdBlob(leased, layer.Digest); exists || err != nil {
		progress.set(layer.Digest, StateDownloaded, layer.Size, "")
		return err
	}
	return s.retry(ctx, from, layer, func() (bool, error) { return s.fetchOnce(ctx, leased, layer, from, progress) })
}

// fetchOnce resumes the download of a layer and reports whether it received any data.
func (s *Store) fetchOnce(ctx, leased context.Context, layer ocispec.Descriptor, from Fetcher, progress *Progress) (progressed bool, err error) {
	ref := ingestRef(layer.Digest)
	w, err := s.content.Writer(ctx, content.WithRef(ref), content.WithDescriptor(layer))
	if err != nil {
		return false, fmt.Errorf("open blob writer: %w", err)
	}
	defer w.Close()
	st, err := w.Status()
	if err != nil {
		return false, err
	}
	if err := s.opt.Limits.checkSpace(s.opt.Dir, layer.Size-st.Offset); err != nil {
		return false, err
	}
	g, err := s.beginDownload(ctx, layer.Digest, st.Offset, layer.Size)
	if err != nil {
		return false, err
	}
	defer func() {
		g.end(err)
		s.downloads.CompareAndDelete(layer.Digest, g)
	}()
	if st.Offset < layer.Size {
		meter := progress.meter(layer.Digest, st.Offset)
		meter.download = g
		out := &blobWriter{blob: w}
		err := s.pull(ctx, from, layer, st.Offset, meter, func(r io.Reader) error {
			return fillRest(io.MultiWriter(out, meter), r, st.Offset, layer.Size)
		})
		if out.syncFailed {
			return false, errors.Join(err, s.abort(ctx, ref))
		}
		if err != nil {
			// Keep the partial download, so that the next attempt resumes it.
			return meter.done() > st.Offset, err
		}
	}
	_, err = s.commit(leased, w, ref, layer.Size, layer.Digest)
	if err == nil {
		progress.set(layer.Digest, StateDownloaded, layer.Size, "")
	}
	return false, err
}

func fillRest(w io.Writer, r io.Reader, offset, size int64) error {
	n, err := io.Copy(w, io.LimitReader(r, size-offset))
	switch {
	case err != nil:
		return fmt.Errorf("transfer interrupted after %d of %d bytes: %w", offset+n, size, err)
	case offset+n < size:
		return fmt.Errorf("transfer interrupted after %d of %d bytes: %w", offset+n, size, io.ErrUnexpectedEOF)
	}
	return nil
}

const (
	// maxAttempts is the number of consecutive attempts without progress after which Fetch fails.
	maxAttempts = 4
	// initialBackoff is the delay before the first retry. It doubles with each retry.
	initialBackoff = 250 * time.Millisecond
	// maxRetryAfter is the longest retry delay that a Fetcher may request.
	maxRetryAfter = 10 * time.Second
)

// retry calls try until it succeeds, fails permanently, or has made no progress in maxAttempts
// consecutive attempts.
func (s *Store) retry(ctx context.Context, from Fetcher, d ocispec.Descriptor, try func() (progressed bool, err error)) error {
	backoff := s.backoff
	for n := 1; ; n++ {
		progressed, err := try()
		if err == nil || ctx.Err() != nil {
			return err
		}
		if progressed {
			n = 0
			backoff = s.backoff
		}
		delay := backoff
		var retryErr RetryError
		var invalidErr *InvalidError
		var spaceErr *SpaceError
		switch rejecter, ok := from.(Rejecter); {
		case errors.As(err, &spaceErr):
			return err
		case errors.As(err, &invalidErr) && !ok:
			return err
		case errors.As(err, &invalidErr):
			rejecter.Reject(toDescriptor(d))
		case errors.As(err, &retryErr):
			after, retryable := retryErr.ShouldRetry()
			if !retryable || after > maxRetryAfter {
				return err
			}
			delay = max(delay, after)
		}
		if n >= maxAttempts {
			return err
		}
		s.log.Debug("blob download failed; retrying", "digest", d.Digest.String(), "in", delay, "err", err)
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return err
		}
		backoff *= 2
	}
}

func toDescriptor(d ocispec.Descriptor) Descriptor {
	return Descriptor{Digest: d.Digest.String(), MediaType: d.MediaType, Size: d.Size}
}

// pull opens a blob and passes it to read. It cancels the transfer if no data arrives for
// Options.Stall.
func (s *Store) pull(ctx context.Context, from Fetcher, d ocispec.Descriptor, offset int64, meter *progressWriter, read func(io.Reader) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(s.opt.Stall, func() { cancel(errStalled) })
	defer timer.Stop()
	r, err := from.Blob(ctx, toDescriptor(d), offset)
	if err == nil {
		if named, ok := r.(NamedReader); ok {
			meter.setSource(named.From())
		}
		err = errors.Join(read(&stallReader{ctx: ctx, r: r, timer: timer, stall: s.opt.Stall}), r.Close())
	}
	if cause := context.Cause(ctx); err != nil && cause != nil {
		return fmt.Errorf("%w: %w", cause, err)
	}
	return err
}

// stallReader resets the stall timer whenever data arrives.
type stallReader struct {
	ctx   context.Context // from pull; valid while the blob is read
	r     io.Reader
	timer *time.Timer
	stall time.Duration
}

func (l *stallReader) Read(p []byte) (int, error) {
	if err := l.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := l.r.Read(p)
	if n > 0 {
		l.timer.Reset(l.stall)
	}
	return n, err
}
