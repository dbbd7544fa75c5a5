package image

import (
	"fmt"
	"testing"

	"github.com/opencontainers/go-digest"
)

func TestTreeCacheIsBounded(t *testing.T) {
	var c treeCache
	for i := range 2 * maxCached {
		root := digest.FromString(fmt.Sprint(i))
		c.put(root, &cachedTree{})
		if c.get(root) == nil {
			t.Fatalf("tree %d is not cached", i)
		}
	}
	if len(c.byRoot) != maxCached {
		t.Errorf("%d trees are cached, want %d", len(c.byRoot), maxCached)
	}
}
