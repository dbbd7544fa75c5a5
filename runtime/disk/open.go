package disk

import (
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/beneath"
)

// Openat2 calls [beneath.Openat2].
func Openat2(dir int, path string, how *unix.OpenHow) (int, error) {
	return beneath.Openat2(dir, path, how)
}

// OpenBeneath calls [beneath.Open].
func OpenBeneath(root int, path string, flags uint64) (int, error) {
	return beneath.Open(root, path, flags)
}

// PathAt calls [beneath.PathAt].
func PathAt(dir int, name string) string { return beneath.PathAt(dir, name) }

// QuotePath calls [beneath.QuotePath].
func QuotePath(path string) string { return beneath.QuotePath(path) }
