package overlayfs

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
)

func FuzzBoundPaths(f *testing.F) {
	f.Add("0000: 00000002 00000000 00010000 0001 01 1234 /srv/a b/../db.sock\n0000: 00000002 0 0 0001 01 12 @abstract\n")
	f.Fuzz(func(t *testing.T, table string) {
		for _, path := range boundPaths(table) {
			if !filepath.IsAbs(path) || filepath.Clean(path) != path {
				t.Errorf("%q is not clean and absolute", path)
			}
		}
	})
}

func FuzzParseDescriptor(f *testing.F) {
	f.Add("pos:\t0\nlock:\t1: FLOCK  ADVISORY  WRITE 7 fe:00:12 0 EOF", 31)
	f.Add("pos:\t0", 7)
	f.Fuzz(func(t *testing.T, text string, want int) {
		got, locked := parseDescriptor(fmt.Sprintf("%s\nmnt_id:\t%d\n", text, want))
		if got != want {
			t.Errorf("mount = %d, want %d", got, want)
		}
		if locked && !strings.Contains(text, "lock") {
			t.Error("found a lock in a descriptor without one")
		}
	})
}
