package image

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

func TestStalledDownloadTimesOut(t *testing.T) {
	s := &Store{opt: Options{Stall: time.Minute}}
	ref := digest.FromString("anything")
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		err := s.pull(t.Context(), stallingFetcher{}, ocispec.Descriptor{Digest: ref}, 0, nil, func(r io.Reader) error {
			_, err := io.Copy(io.Discard, r)
			return err
		})
		if !errors.Is(err, errStalled) {
			t.Errorf("got error %v, want %v", err, errStalled)
		}
		// The byte that arrived after 30s reset the timer.
		if d := time.Since(start); d != 90*time.Second {
			t.Errorf("timed out after %v, want 1m30s", d)
		}
	})
}

// stallingFetcher sends one byte after 30s and then blocks.
type stallingFetcher struct{}

func (stallingFetcher) Blob(ctx context.Context, _ Descriptor, _ int64) (io.ReadCloser, error) {
	return &stallingReader{ctx: ctx}, nil
}

type stallingReader struct {
	ctx  context.Context
	sent bool
}

func (s *stallingReader) Read(p []byte) (int, error) {
	if !s.sent {
		s.sent = true
		timer := time.NewTimer(30 * time.Second)
		defer timer.Stop()
		<-timer.C
		return copy(p, "x"), nil
	}
	<-s.ctx.Done()
	return 0, s.ctx.Err()
}

func (*stallingReader) Close() error { return nil }
