package hostdata

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/project/hostpaths"
)

// An identity distinguishes the files or directories that have had one path. It omits the device
// number, which may change with a boot.
type identity struct {
	Inode uint64 `json:"inode"`
	Born  int64  `json:"born,omitempty"` // Unix nanoseconds, if the file system records them
}

// A sighting describes what is at a path.
type sighting struct {
	id       identity
	hasData  bool   // it is a regular file, or a directory with entries
	resolved string // the path without symbolic links
	disk     string // the mount point of its file system
	inMemory bool
}

// isCoveredBy reports whether a mount at mountPoint, which has none now, would hide the sighting.
func (s sighting) isCoveredBy(mountPoint string) bool {
	return mountPoint != "" && hostpaths.Within(s.resolved, mountPoint) && !hostpaths.Within(s.disk, mountPoint)
}

func probe(path string) (found sighting, err error) {
	found.resolved, err = filepath.EvalSymlinks(path)
	if err != nil {
		return sighting{}, err
	}

	var stat unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, found.resolved, 0, unix.STATX_TYPE|unix.STATX_INO|unix.STATX_BTIME, &stat); err != nil {
		return sighting{}, err
	}
	found.id.Inode = stat.Ino
	if stat.Mask&unix.STATX_BTIME != 0 {
		found.id.Born = stat.Btime.Sec*1e9 + int64(stat.Btime.Nsec)
	}
	found.disk = mountPointOf(found.resolved, unix.Mkdev(stat.Dev_major, stat.Dev_minor))

	var fsStat unix.Statfs_t
	if err := unix.Statfs(found.resolved, &fsStat); err != nil {
		return sighting{}, err
	}
	found.inMemory = fsStat.Type == unix.TMPFS_MAGIC || fsStat.Type == unix.RAMFS_MAGIC

	switch stat.Mode & unix.S_IFMT {
	case unix.S_IFREG:
		found.hasData = true
	case unix.S_IFDIR:
		found.hasData, err = hasEntries(found.resolved)
	}
	if err != nil {
		return sighting{}, err
	}
	return found, nil
}

// mountPointOf returns the last of a path and its ancestors that is on a device.
func mountPointOf(path string, device uint64) string {
	for path != "/" {
		var parent unix.Stat_t
		if err := unix.Stat(filepath.Dir(path), &parent); err != nil || parent.Dev != device {
			break
		}
		path = filepath.Dir(path)
	}
	return path
}

func hasEntries(path string) (bool, error) {
	dir, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return false, err
	}
	defer dir.Close()

	_, err = dir.Readdirnames(1)
	if errors.Is(err, io.EOF) {
		return false, nil
	}
	return err == nil, err
}
