package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/opencontainers/go-digest"
)

// download is a layer that is being downloaded. Readers can read the part that has arrived and wait
// for the rest.
type download struct {
	path string // renamed when the download completes; open handles stay valid
	size int64

	mu      sync.Mutex
	n       int64 // bytes received
	ended   bool
	err     error         // why the download failed
	changed chan struct{} // closed when n, ended or err changes
}

func (g *download) grow(n int64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.n = n
	g.wake()
}

func (g *download) end(err error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ended = true
	g.err = err
	g.wake()
}

func (g *download) wake() {
	close(g.changed)
	g.changed = make(chan struct{})
}

// waitBeyond waits until more than offset bytes have arrived, and returns the number of bytes
// received.
func (g *download) waitBeyond(ctx context.Context, offset int64) (int64, error) {
	for {
		g.mu.Lock()
		n := g.n
		ended := g.ended
		err := g.err
		changed := g.changed
		g.mu.Unlock()
		switch {
		case n > offset:
			return n, nil
		case err != nil:
			return 0, fmt.Errorf("download failed on the serving node: %w", err)
		case ended:
			return 0, io.EOF
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return 0, ctx.Err()
		}
	}
}

// beginDownload registers the download of a layer, so that FollowBlob can read the layer while it
// arrives. offset is the number of bytes that an earlier attempt received.
func (s *Store) beginDownload(ctx context.Context, d digest.Digest, offset, size int64) (*download, error) {
	path, err := s.ingestPath(ctx, d)
	if err != nil {
		return nil, err
	}
	g := &download{path: path, size: size, n: offset, changed: make(chan struct{})}
	s.downloads.Store(d, g)
	return g, nil
}

// ingestPath returns the file that a blob is being written to. The content store has no API to read
// an ingest (a partially written blob), so ingestPath depends on containerd's directory layout.
func (s *Store) ingestPath(ctx context.Context, d digest.Digest) (string, error) {
	all, err := s.blobs.ListStatuses(ctx)
	if err != nil {
		return "", err
	}
	for _, st := range all { // the metadata layer adds a prefix to each ref
		if strings.HasSuffix(st.Ref, "/"+ingestRef(d)) {
			return filepath.Join(s.opt.Dir, "content", "ingest", digest.FromString(st.Ref).Encoded(), "data"), nil
		}
	}
	return "", fmt.Errorf("ingest of %s: %w", d, ErrNotFound)
}

// FollowBlob returns a reader that starts at offset in a blob, to serve the blob to another node.
// If the blob is still being downloaded, the reader returns the data as it arrives, before it is
// verified. size is the size of the whole blob. FollowBlob returns ErrNotFound if the blob is
// unknown or fewer than offset bytes have arrived.
func (s *Store) FollowBlob(ctx context.Context, ref string, offset int64) (_ io.ReadCloser, size int64, err error) {
	d, err := parseDigest(ref)
	if err != nil {
		return nil, 0, err
	}
	inFlight, _ := s.downloads.Load(d) // before OpenBlob, in case the download completes in between
	blob, size, err := s.OpenBlob(ctx, ref)
	switch {
	case err == nil && (offset < 0 || offset > size):
		return nil, 0, errors.Join(fmt.Errorf("offset out of range: blob %s has %d bytes", d, size), blob.Close())
	case err == nil:
		return section{io.NewSectionReader(blob, offset, size-offset), blob}, size, nil
	case !errors.Is(err, ErrNotFound) || inFlight == nil:
		return nil, 0, err
	}
	g := inFlight.(*download)
	g.mu.Lock()
	if offset < 0 || offset > g.n {
		defer g.mu.Unlock()
		return nil, 0, fmt.Errorf("blob %s: %w", d, ErrNotFound)
	}
	g.mu.Unlock()
	f, err := os.Open(g.path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, 0, fmt.Errorf("blob %s: %w", d, ErrNotFound) // the download has just completed
	}
	if err != nil {
		return nil, 0, err
	}
	return &follower{ctx: ctx, download: g, file: f, pos: offset}, g.size, nil
}

type section struct {
	*io.SectionReader
	io.Closer
}

// follower reads a download as it arrives.
type follower struct {
	ctx      context.Context // from FollowBlob; valid while the blob is read
	download *download
	file     *os.File
	pos      int64
}

func (f *follower) Read(p []byte) (int, error) {
	end, err := f.download.waitBeyond(f.ctx, f.pos)
	if err != nil {
		return 0, err
	}
	n, err := f.file.ReadAt(p[:min(int64(len(p)), end-f.pos)], f.pos)
	f.pos += int64(n)
	if n > 0 {
		err = nil
	}
	return n, err
}

func (f *follower) Close() error { return f.file.Close() }
