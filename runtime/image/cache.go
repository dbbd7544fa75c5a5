package image

import (
	"context"
	"path/filepath"
	"sync"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
	"golang.org/x/sys/unix"
)

// maxCached limits the number of cached trees. A tree is typically a few KiB.
const maxCached = 64

// treeCache caches parsed images, because every container start reads its image three times.
// Entries are never invalidated. Instead, each use checks that the manifests and the configuration
// behind the entry are unchanged. If one of them was garbage collected, deleted or overwritten, the
// caller gets the same result as it would without the cache.
type treeCache struct {
	mu     sync.Mutex
	byRoot map[digest.Digest]*cachedTree
}

// cachedTree is a read-only tree with the versions of the documents that it was parsed from.
type cachedTree struct {
	tree     *tree
	versions map[digest.Digest]fileVersion
}

// fileVersion changes when a file is written or replaced.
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
	for other := range c.byRoot { // evict at random
		if len(c.byRoot) < maxCached {
			break
		}
		delete(c.byRoot, other)
	}
	c.byRoot[root] = t
}

// loadTree returns the tree of a local image, whether or not it is tagged. The result is shared and
// must not be modified.
func (s *Store) loadTree(ctx context.Context, image string) (*tree, error) {
	root, err := parseDigest(image)
	if err != nil {
		return nil, err
	}
	ctx = s.context(ctx)
	if c := s.trees.get(root); c != nil && s.unchanged(ctx, c.versions) {
		return c.tree, nil
	}
	read := map[digest.Digest]fileVersion{}
	t, err := s.walk(ctx, ocispec.Descriptor{Digest: root}, func(ctx context.Context, d ocispec.Descriptor) ([]byte, error) {
		read[d.Digest], _ = s.blobVersion(d.Digest) // stat before reading; on error the zero version never matches
		return s.readLocal(ctx, d)
	})
	if err != nil {
		return nil, err
	}
	s.trees.put(root, &cachedTree{t, read})
	return t, nil
}

// unchanged reports whether all blobs are still in the store and their files are unmodified.
func (s *Store) unchanged(ctx context.Context, blobs map[digest.Digest]fileVersion) bool {
	for d, cached := range blobs {
		if current, err := s.blobVersion(d); err != nil || current != cached {
			return false
		}
		if _, err := s.content.Info(ctx, d); err != nil { // the file of a deleted blob remains until the next collection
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
