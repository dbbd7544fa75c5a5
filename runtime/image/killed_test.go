//go:build kernel

package image

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// The process is killed after so many bytes have come, or so long after all have:
// in the middle of a layer, between two, while they are unpacked, while a root is
// made. The next one finds nothing of it that is wrong, and goes on.
func TestAProcessThatIsKilledWhileItPulls(t *testing.T) {
	t.Parallel()
	from, desc := source(t, hello(t), random(t, "one", 400_000), random(t, "two", 600_000))
	var size int64
	tree, err := from.store.known(t.Context(), desc.Digest)
	must(t, err)
	for _, l := range tree.layers() {
		size += l.Size
	}
	type moment struct {
		bytes int64
		after time.Duration
	}
	moments := []moment{{1, 0}, {2_000, 0}, {100_000, 0}, {450_000, 0}, {700_000, 0}, {size - 1, 0}}
	for after := time.Duration(0); after < 160*time.Millisecond; after += 20 * time.Millisecond {
		moments = append(moments, moment{size, after})
	}
	for _, m := range moments {
		t.Run(fmt.Sprintf("after %d bytes and %v", m.bytes, m.after), func(t *testing.T) {
			dir := filepath.Join(t.TempDir(), "store")
			killed := killedAfter(t, from.store, dir, desc.Digest, m.bytes, m.after)
			s := open(t, dir)
			if left := snapshotsOf(t, s); !killed && len(left) == 0 {
				t.Error("a process that ended by itself left no root")
			}
			for key := range strings.SplitSeq(strings.Join(snapshotsOf(t, s), " "), " ") {
				if strings.HasPrefix(key, unpackPrefix) {
					t.Errorf("left of an unpacking: %s", key)
				}
			}
			var watch Progress
			must(t, s.Fetch(t.Context(), "web:1", desc, from, &watch))
			_, err := s.Mounts(t.Context(), "root", desc.Digest)
			must(t, err)
			if !s.Has(t.Context(), desc.Digest) {
				t.Error("the image is not whole")
			}
			must(t, s.Release(t.Context(), "root"))
			must(t, s.Remove(t.Context(), "web:1"))
			must(t, s.Collect(t.Context()))
			if left, blobs := snapshotsOf(t, s), blobsOf(t, s); len(left)+len(blobs) > 0 {
				t.Errorf("left after all was given up: snapshots %v, blobs %v", left, blobs)
			}
		})
	}
}
