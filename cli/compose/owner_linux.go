package compose

import (
	"io/fs"
	"syscall"
)

// fileOwner returns the user and group that own a file. They also own it inside a container.
func fileOwner(info fs.FileInfo) (uid, gid uint32) {
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		return st.Uid, st.Gid
	}
	return 0, 0
}
