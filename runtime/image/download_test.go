//go:build kernel

package image

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/opencontainers/go-digest"
	"golang.org/x/sync/errgroup"
)

// gatedPeer serves one layer in portions that the test controls.
type gatedPeer struct {
	*peer
	layer string
	step  chan int // bytes to let through; negative fails, closed releases all
}

func (g *gatedPeer) Blob(ctx context.Context, d Descriptor, offset int64) (io.ReadCloser, error) {
	r, err := g.peer.Blob(ctx, d, offset)
	if err != nil || d.Digest != g.layer {
		return r, err
	}
	return &gatedReader{ReadCloser: r, g: g}, nil
}

type gatedReader struct {
	io.ReadCloser
	g         *gatedPeer
	remaining int
}

func (g *gatedReader) Read(p []byte) (int, error) {
	for g.remaining == 0 {
		n, open := <-g.g.step
		if !open {
			n = 1 << 30
		}
		if n < 0 {
			return 0, io.ErrUnexpectedEOF
		}
		g.remaining = n
	}
	n, err := g.ReadCloser.Read(p[:min(len(p), g.remaining)])
	g.remaining -= n
	return n, err
}

// startDownload starts fetching an image with one layer. It returns once the number of bytes given
// by first has arrived.
func startDownload(t *testing.T, first int) (s *Store, g *gatedPeer, data []byte, done func() error) {
	t.Helper()
	from, desc := source(t, random(t, "data", 1<<20))
	tree, err := from.store.loadTree(t.Context(), desc.Digest)
	must(t, err)
	g = &gatedPeer{peer: from, layer: tree.layers()[0].Digest.String(), step: make(chan int)}
	blob, size, err := from.store.OpenBlob(t.Context(), g.layer)
	must(t, err)
	defer blob.Close()
	data, err = io.ReadAll(io.NewSectionReader(blob, 0, size))
	must(t, err)
	s = open(t, t.TempDir())
	s.backoff = 1
	var group errgroup.Group
	group.Go(func() error { return s.Fetch(t.Context(), "web:1", desc, g, nil) })
	g.step <- first
	g.step <- 1 // blocks until the first portion has been written
	return s, g, data, group.Wait
}

func TestFollowBlobDuringDownload(t *testing.T) {
	t.Parallel()
	const first = 300_000
	s, g, data, done := startDownload(t, first)
	r, size, err := s.FollowBlob(t.Context(), g.layer, 100_000)
	must(t, err)
	defer r.Close()
	if size != int64(len(data)) {
		t.Errorf("size = %d, want %d", size, len(data))
	}
	got := make([]byte, first-100_000)
	_, err = io.ReadFull(r, got)
	must(t, err)
	if _, _, err := s.FollowBlob(t.Context(), g.layer, 900_000); !errors.Is(err, ErrNotFound) {
		t.Errorf("offset beyond the download: got %v, want %v", err, ErrNotFound)
	}
	close(g.step)
	rest, err := io.ReadAll(r)
	must(t, err)
	if !bytes.Equal(slices.Concat(got, rest), data[100_000:]) {
		t.Error("the forwarded data differs from the layer")
	}
	must(t, done())
	again, _, err := s.FollowBlob(t.Context(), g.layer, 10)
	must(t, err)
	defer again.Close()
	if got, err := io.ReadAll(again); !bytes.Equal(got, data[10:]) || err != nil {
		t.Errorf("FollowBlob() of the complete layer read %d bytes, %v, want the layer from offset 10 on", len(got), err)
	}
}

func TestFollowBlobReportsFailedDownload(t *testing.T) {
	t.Parallel()
	s, g, _, done := startDownload(t, 300_000)
	r, _, err := s.FollowBlob(t.Context(), g.layer, 0)
	must(t, err)
	defer r.Close()
	g.step <- -1
	if _, err := io.ReadAll(r); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("got error %v, want %v", err, io.ErrUnexpectedEOF)
	}
	close(g.step)
	must(t, done())
}

func TestFollowBlobCanceled(t *testing.T) {
	t.Parallel()
	s, g, _, done := startDownload(t, 300_000)
	ctx, cancel := context.WithCancel(t.Context())
	r, _, err := s.FollowBlob(ctx, g.layer, 300_000)
	must(t, err)
	defer r.Close()
	cancel()
	if _, err := io.ReadAll(r); !errors.Is(err, context.Canceled) {
		t.Errorf("got error %v, want %v", err, context.Canceled)
	}
	close(g.step)
	must(t, done())
	if _, _, err := s.FollowBlob(t.Context(), digest.FromString("?").String(), 0); !errors.Is(err, ErrNotFound) {
		t.Errorf("unknown blob: got %v, want %v", err, ErrNotFound)
	}
}
