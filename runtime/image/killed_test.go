//go:build kernel

package image

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// The process is killed at various points: within a layer, between layers, during unpacking, and
// while creating a root filesystem. The next process must find a consistent store and complete the
// pull.
func TestKillDuringPull(t *testing.T) {
	t.Parallel()
	from, desc := source(t, hello(t), random(t, "one", 400_000), random(t, "two", 600_000))
	var size int64
	tree, err := from.store.loadTree(t.Context(), desc.Digest)
	must(t, err)
	for _, l := range tree.layers() {
		size += l.Size
	}
	type killPoint struct {
		bytes int64
		after time.Duration
	}
	killPoints := []killPoint{{1, 0}, {2_000, 0}, {100_000, 0}, {450_000, 0}, {700_000, 0}, {size - 1, 0}}
	for after := time.Duration(0); after < 160*time.Millisecond; after += 20 * time.Millisecond {
		killPoints = append(killPoints, killPoint{size, after})
	}
	for _, m := range killPoints {
		t.Run(fmt.Sprintf("after %d bytes and %v", m.bytes, m.after), func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "store")
			killed := killedAfter(t, from.store, dir, desc.Digest, m.bytes, m.after)
			s := open(t, dir)
			if left := snapshotDirs(t, s); !killed && len(left) == 0 {
				t.Error("the process finished but created no root filesystem")
			}
			for key := range strings.SplitSeq(strings.Join(snapshotDirs(t, s), " "), " ") {
				if strings.HasPrefix(key, unpackPrefix) {
					t.Errorf("leftover unpack snapshot: %s", key)
				}
			}
			var progress Progress
			must(t, s.Fetch(t.Context(), "web:1", desc, from, &progress))
			_, err := s.Mounts(t.Context(), "root", desc.Digest)
			must(t, err)
			if !s.Has(t.Context(), desc.Digest) {
				t.Error("Has() = false, want true")
			}
			must(t, s.Release(t.Context(), "root"))
			must(t, s.Remove(t.Context(), "web:1"))
			must(t, s.Collect(t.Context()))
			if left, blobs := snapshotDirs(t, s), blobFiles(t, s); len(left)+len(blobs) > 0 {
				t.Errorf("left after deleting everything: snapshots %v, blobs %v", left, blobs)
			}
		})
	}
}
