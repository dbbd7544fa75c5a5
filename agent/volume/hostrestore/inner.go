package hostrestore

import (
	"fmt"
	"io/fs"
	"path"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
)

// outerName is the directory in entry.Work with the rest of an archive that has more than the entry's path.
const outerName = "outer"

// selectInner reduces the unpacked archive of a directory above the entry's path to that path. It returns
// the new directory of the staged files.
func (e *entry) selectInner() (dir, error) {
	work, err := e.openWork()
	if err != nil {
		return dir{}, err
	}
	defer work.close()

	staged := work.at(stagedName)
	if err := staged.rename(work.at(outerName)); err != nil {
		return dir{}, err
	}
	parent, err := openDir(path.Join(e.Work, outerName, path.Dir(e.inner)))
	if err != nil {
		return dir{}, fmt.Errorf("find it in the backup: %w", err)
	}
	defer parent.close()

	inner := parent.at(path.Base(e.inner))
	fileType, err := inner.fileType()
	switch {
	case err != nil:
		return dir{}, err
	case fileType == unix.S_IFDIR:
		if err := inner.rename(staged); err != nil {
			return dir{}, err
		}
		return staged.open()
	case fileType != unix.S_IFREG:
		return dir{}, fmt.Errorf("the backup has no file or directory %s", disk.QuotePath(e.inner))
	}

	e.File = true
	root, err := staged.mkdir()
	if err != nil {
		return dir{}, err
	}
	if err := inner.rename(root.at(stagedFile)); err != nil {
		root.close()
		return dir{}, err
	}
	return root, nil
}

// nameOf returns the name of an archive's entry relative to the path, or false if it is outside.
func (e *entry) nameOf(saved string) (string, bool) {
	switch e.inner {
	case "":
		return saved, true
	case saved:
		return ".", true
	}
	return below(saved, e.inner)
}

// measure returns the number and the size of the regular files in a directory.
func measure(root dir) (files, bytes int64, _ error) {
	err := filepath.WalkDir(root.at(".").shortPath(), func(_ string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}

		files++
		bytes += info.Size()
		return nil
	})
	return files, bytes, err
}
