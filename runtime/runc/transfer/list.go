package transfer

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"

	"golang.org/x/sys/unix"
)

// An Entry describes a file in a directory.
type Entry struct {
	Name     string
	Mode     uint32 // st_mode
	Size     int64
	Modified int64 // in Unix seconds
}

// ListBeneath returns the first entries of a directory by name, and reports whether it has more than limit.
// dir is resolved like the parents of the path in PackBeneath.
func ListBeneath(root *os.File, dir string, limit int) (entries []Entry, truncated bool, _ error) {
	dir = path.Clean("/" + dir)
	found, err := openBeneath(root, "."+dir)
	if err != nil {
		return nil, false, sourceError(dir, err)
	}
	defer unix.Close(found)

	fd, err := unix.Openat(found, ".", unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, false, &fs.PathError{Op: "open", Path: dir, Err: err}
	}
	opened := os.NewFile(uintptr(fd), dir)
	defer opened.Close()

	names, err := firstNames(opened, limit+1)
	if err != nil {
		return nil, false, err
	}
	for _, name := range names[:min(len(names), limit)] {
		var stat unix.Stat_t
		if err := unix.Fstatat(found, name, &stat, unix.AT_SYMLINK_NOFOLLOW); err != nil {
			return nil, false, &fs.PathError{Op: "stat", Path: path.Join(dir, name), Err: err}
		}
		modified, _ := stat.Mtim.Unix()
		entries = append(entries, Entry{Name: name, Mode: stat.Mode, Size: stat.Size, Modified: modified})
	}
	return entries, len(names) > limit, nil
}

// firstNames returns the n smallest names, sorted. Its memory does not grow with the directory.
func firstNames(dir *os.File, n int) (names []string, _ error) {
	for {
		batch, err := dir.Readdirnames(n)
		if errors.Is(err, io.EOF) {
			return names, nil
		}
		if err != nil {
			return nil, err
		}

		names = append(names, batch...)
		slices.Sort(names)
		names = names[:min(len(names), n)]
	}
}
