package disk

import (
	"testing"

	"golang.org/x/sys/unix"
)

// The file system has many reserved blocks. df rounds up, and reports 69% usage for it.
func TestReservedBlocksAreNotInUse(t *testing.T) {
	used, total := InUse(&unix.Statfs_t{Bsize: 4096, Blocks: 66053021, Bfree: 49793468, Bavail: 7615763})
	if percent := 100 * used / total; percent != 68 {
		t.Errorf("got %d of %d bytes in use (%d%%), want 68%%", used, total, percent)
	}
	if used, total = InUse(&unix.Statfs_t{Bsize: 4096, Blocks: 100, Bfree: 5}); used != total {
		t.Errorf("got %d of %d bytes in use with only reserved blocks left, want all", used, total)
	}
}
