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

func TestAStalledPeerIsGivenUp(t *testing.T) {
	s := &Store{opt: Options{Stall: time.Minute}}
	ref := digest.FromString("anything")
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		err := s.pull(t.Context(), blocked{}, ocispec.Descriptor{Digest: ref}, 0, nil, func(r io.Reader) error {
			_, err := io.Copy(io.Discard, r)
			return err
		})
		if !errors.Is(err, errStalled) {
			t.Errorf("got error %v, want %v", err, errStalled)
		}
		// It sent one byte after half a minute, which put the end off.
		if d := time.Since(began); d != 90*time.Second {
			t.Errorf("given up after %v, want 1m30s", d)
		}
	})
}

// blocked sends one byte after half a minute and then nothing.
type blocked struct{}

func (blocked) Blob(ctx context.Context, _ Descriptor, _ int64) (io.ReadCloser, error) {
	return &slow{ctx: ctx}, nil
}

type slow struct {
	ctx  context.Context
	sent bool
}

func (s *slow) Read(p []byte) (int, error) {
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

func (*slow) Close() error { return nil }
