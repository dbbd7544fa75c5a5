package hostdata

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// An identity distinguishes the files or directories that have had one path. It omits the device
// number, which may change with a boot.
type identity struct {
	Inode uint64 `json:"inode"`
	Born  int64  `json:"born,omitempty"` // Unix nanoseconds, if the file system records them
}

// probe identifies a path. hasData is true for a regular file, and for a directory with entries.
func probe(path string) (id identity, hasData bool, err error) {
	var stat unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, path, 0, unix.STATX_TYPE|unix.STATX_INO|unix.STATX_BTIME, &stat); err != nil {
		return identity{}, false, err
	}
	id.Inode = stat.Ino
	if stat.Mask&unix.STATX_BTIME != 0 {
		id.Born = stat.Btime.Sec*1e9 + int64(stat.Btime.Nsec)
	}
	if kind := stat.Mode & unix.S_IFMT; kind != unix.S_IFDIR {
		return id, kind == unix.S_IFREG, nil
	}

	dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return identity{}, false, err
	}
	defer dir.Close()

	_, err = dir.Readdirnames(1)
	if errors.Is(err, io.EOF) {
		return id, false, nil
	}
	return id, err == nil, err
}
