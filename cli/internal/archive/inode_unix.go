//go:build !windows

package archive

import (
	"io/fs"
	"syscall"
)

// inodeOf tells which file this is, and whether it has several names.
func inodeOf(info fs.FileInfo) (is Inode, several bool) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return Inode{}, false
	}
	return Inode{uint64(st.Dev), st.Ino}, st.Nlink > 1 //nolint:gosec,unconvert // its type is not the same everywhere
}
