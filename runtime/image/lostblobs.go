package image

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/containerd/errdefs"
	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"
)

// The metadata can list a blob whose file an operator or fsck has deleted or truncated. The code in
// this file finds such blobs, so that the node stops advertising the affected images and fetches
// the blobs again.

// blobState is the result of checking the blob files of an image.
type blobState struct {
	incomplete bool     // a blob that this node's platform needs is missing
	manifests  []string // see Image.Manifests
}

// blobStates caches a blobState for each image. The cache is reset when a blob file is created or
// deleted, or when an image is tagged. On an idle node, checking the blobs for List therefore costs
// one stat call.
type blobStates struct {
	mu     sync.Mutex
	dir    unix.Timespec // ctime of the blob directory when byRoot was created
	byRoot map[string]blobState
}

func (b *blobStates) reset() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.byRoot = nil
}

// checkBlobs sets Incomplete and Manifests of each image.
func (s *Store) checkBlobs(ctx context.Context, list []Image) error {
	cache := &s.blobStates
	cache.mu.Lock()
	defer cache.mu.Unlock()
	var dir unix.Stat_t
	if err := unix.Stat(s.blobDir(), &dir); err != nil || dir.Ctim != cache.dir || cache.byRoot == nil {
		cache.dir = dir.Ctim
		cache.byRoot = map[string]blobState{}
	}
	for i := range list {
		img := &list[i]
		state, cached := cache.byRoot[img.Digest]
		if !cached {
			state = s.checkImageBlobs(ctx, img.Digest)
			if err := ctx.Err(); err != nil {
				return err
			}
			cache.byRoot[img.Digest] = state
		}
		img.Incomplete = state.incomplete
		img.Manifests = slices.Clone(state.manifests)
	}
	return nil
}

func (s *Store) checkImageBlobs(ctx context.Context, root string) blobState {
	own, err := s.loadTree(ctx, root)
	if err != nil || !s.allStored(ctx, own) {
		return blobState{incomplete: true}
	}
	if len(own.indexes) == 0 {
		return blobState{}
	}
	trees, err := s.storedPlatforms(ctx, own.root.Digest)
	return blobState{incomplete: err != nil, manifests: manifestDigests(trees)}
}

func (s *Store) blobDir() string {
	return filepath.Join(s.contentDir(), "blobs", digest.SHA256.String())
}

// stored reports whether a blob has a record and a file of the recorded size.
func (s *Store) stored(ctx context.Context, d digest.Digest) bool {
	info, err := s.content.Info(ctx, d)
	if err != nil {
		return false
	}
	file, err := s.blobVersion(d)
	return err == nil && file.size == info.Size
}

func (s *Store) allStored(ctx context.Context, t *tree) bool {
	return !slices.ContainsFunc(t.parts, func(p ocispec.Descriptor) bool { return !s.stored(ctx, p.Digest) })
}

// readStored is like readLocal, but returns ErrNotFound for a blob whose file is lost.
func (s *Store) readStored(ctx context.Context, d ocispec.Descriptor) ([]byte, error) {
	if !s.stored(ctx, d.Digest) {
		return nil, fmt.Errorf("blob %s: %w", d.Digest, ErrNotFound)
	}
	return s.readLocal(ctx, d)
}

// forgetIfLost deletes the record of a blob whose file is missing or has the wrong size. Otherwise
// the content store would treat the blob as present and refuse to write it again.
func (s *Store) forgetIfLost(ctx context.Context, d digest.Digest) error {
	s.forgetting.Lock()
	defer s.forgetting.Unlock()
	info, err := s.content.Info(ctx, d)
	if errdefs.IsNotFound(err) {
		return nil
	}
	if err != nil {
		return err
	}
	file, err := s.blobVersion(d)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return fmt.Errorf("check blob %s: %w", d, err)
	case file.size == info.Size:
		return nil
	default:
		if err := os.Remove(filepath.Join(s.blobDir(), d.Encoded())); err != nil {
			return fmt.Errorf("delete damaged blob: %w", err)
		}
	}
	s.log.Warn("blob file is missing or truncated; replacing it", "digest", d.String())
	if err := s.content.Delete(ctx, d); err != nil && !errdefs.IsNotFound(err) {
		return fmt.Errorf("delete record of blob %s: %w", d, err)
	}
	return nil
}
