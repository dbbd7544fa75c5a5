//go:build !windows

package volumesource

import (
	"io/fs"

	"golang.org/x/sys/unix"
)

func stampOf(file string) (stamp, error) {
	var st unix.Stat_t
	if err := unix.Lstat(file, &st); err != nil {
		return stamp{}, &fs.PathError{Op: "lstat", Path: file, Err: err}
	}
	return stamp{
		inode: inode{uint64(st.Dev), st.Ino}, //nolint:unconvert // the type of Dev varies by platform
		size:  st.Size, modified: st.Mtim.Nano(), changed: st.Ctim.Nano(),
	}, nil
}
