package compose

import (
	"io/fs"
	"syscall"
)

// fileOwner returns the IDs of the user and group that own a file. The file has the same owner
// inside a container.
func fileOwner(info fs.FileInfo) (uid, gid uint32) {
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		return st.Uid, st.Gid
	}
	return 0, 0
}
