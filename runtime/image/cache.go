package image

import (
	"context"
	"path/filepath"
	"sync"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"
)

// maxCached bounds the images whose trees are cached. A tree is a few KiB as a rule.
const maxCached = 64

// A treeCache keeps the trees of images that were read before: each start of a container asks for
// its image three times. Nothing invalidates an entry. It is checked at each use, so that a document
// that was collected, given up, lost or overwritten is noticed as it is without a cache.
type treeCache struct {
	mu     sync.Mutex
	byRoot map[digest.Digest]*cachedTree
}

// A cachedTree is a tree, which nobody may change, and the documents that it was read from.
type cachedTree struct {
	tree *tree
	read map[digest.Digest]fileVersion
}

// A fileVersion changes when a file is written or replaced.
type fileVersion struct {
	inode   uint64
	size    int64
	changed unix.Timespec
}

func (c *treeCache) get(root digest.Digest) *cachedTree {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byRoot[root]
}

func (c *treeCache) put(root digest.Digest, t *cachedTree) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byRoot == nil {
		c.byRoot = map[digest.Digest]*cachedTree{}
	}
	delete(c.byRoot, root)
	for other := range c.byRoot { // at random
		if len(c.byRoot) < maxCached {
			break
		}
		delete(c.byRoot, other)
	}
	c.byRoot[root] = t
}

// known returns the tree of an image that is here, whether or not it has a name. Callers share it.
func (s *Store) known(ctx context.Context, image string) (*tree, error) {
	root, err := parseDigest(image)
	if err != nil {
		return nil, err
	}
	ctx = s.context(ctx)
	if c := s.trees.get(root); c != nil && s.unchanged(ctx, c.read) {
		return c.tree, nil
	}
	read := map[digest.Digest]fileVersion{}
	t, err := s.walk(ctx, ocispec.Descriptor{Digest: root}, func(ctx context.Context, d ocispec.Descriptor) ([]byte, error) {
		read[d.Digest], _ = s.blobVersion(d.Digest) // before it is read; if that fails, no version is equal to this one
		return s.local(ctx, d)
	})
	if err != nil {
		return nil, err
	}
	s.trees.put(root, &cachedTree{t, read})
	return t, nil
}

// unchanged tells whether the store still has blobs, in the same files.
func (s *Store) unchanged(ctx context.Context, blobs map[digest.Digest]fileVersion) bool {
	for d, was := range blobs {
		if is, err := s.blobVersion(d); err != nil || is != was {
			return false
		}
		if _, err := s.content.Info(ctx, d); err != nil { // the file outlasts its record until the next collection
			return false
		}
	}
	return true
}

func (s *Store) blobVersion(d digest.Digest) (fileVersion, error) {
	var st unix.Stat_t
	err := unix.Stat(filepath.Join(s.contentDir(), "blobs", d.Algorithm().String(), d.Encoded()), &st)
	return fileVersion{st.Ino, st.Size, st.Ctim}, err
}
