//go:build !windows

package tartree

import (
	"io/fs"
	"syscall"
)

// inodeOf returns the identity of a file and whether it has several hard links.
func inodeOf(info fs.FileInfo) (id inode, linked bool) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return inode{}, false
	}
	return inode{uint64(st.Dev), st.Ino}, st.Nlink > 1 //nolint:unconvert // the type of Dev varies by platform
}
