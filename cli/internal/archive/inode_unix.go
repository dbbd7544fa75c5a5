//go:build !windows

package archive

import (
	"io/fs"
	"syscall"
)

// fileInode returns the identity of a file and whether it has several hard links.
func fileInode(info fs.FileInfo) (inode Inode, linked bool) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return Inode{}, false
	}
	return Inode{uint64(st.Dev), st.Ino}, st.Nlink > 1 //nolint:unconvert // the type of Dev varies by platform
}
