package disk

import (
	"errors"
	"io/fs"

	"golang.org/x/sys/unix"
)

// Used returns the disk space that a directory tree uses. A container may be writing to the tree at
// the same time. Used examines at most the given number of entries; over reports whether the tree
// has more entries or is too deep. A missing directory uses no space.
func Used(dir string, entries int) (bytes int64, over bool, err error) {
	seen := map[[2]uint64]bool{}
	err = Walk(dir, func(e *Entry) error {
		entries--
		if entries < 0 {
			over = true
			return fs.SkipAll
		}

		key := [2]uint64{e.Stat.Dev, e.Stat.Ino}
		if e.Stat.Nlink > 1 && e.Type() != unix.S_IFDIR {
			if seen[key] {
				return nil
			}
			seen[key] = true
		}
		bytes += e.Stat.Blocks * 512
		return nil
	})
	if tooDeep := errors.Is(err, ErrTooDeep); tooDeep || errors.Is(err, fs.ErrNotExist) {
		return bytes, tooDeep, nil
	}
	return bytes, over, err
}
