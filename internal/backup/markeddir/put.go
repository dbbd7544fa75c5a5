package markeddir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"syscall"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

// MaxPercent is the usage up to which backups fill a disk that has volumes.
const MaxPercent = 85

// ErrLimit matches clusterbackup.ErrFull.
var ErrLimit error = limitError{}

type limitError struct{}

func (limitError) Error() string {
	return fmt.Sprintf("its disk also has the data of services, so backups must not fill it beyond %d%%", MaxPercent)
}

func (limitError) Is(target error) bool { return target == clusterbackup.ErrFull }

// Put implements clusterbackup.Store.
func (d Dir) Put(_ context.Context, name string, r io.Reader, _ int64) error {
	root, err := d.openFor(name)
	if err != nil {
		return err
	}
	defer release(root)

	err = d.put(root, name, r)
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		err = clusterbackup.ErrFull
	}
	if errors.Is(err, clusterbackup.ErrFull) {
		return fmt.Errorf("%s: %w", d.Path, err)
	}
	return err
}

func (d Dir) put(root *os.Root, name string, r io.Reader) error {
	temp := clusterbackup.TempName(name)
	f, err := create(root, temp)
	if errors.Is(err, fs.ErrNotExist) { // a concurrent Remove has deleted the empty directory
		f, err = create(root, temp)
	}
	if err != nil {
		return err
	}
	inheritOwner(root, temp)

	var w io.Writer = f
	if d.Limited {
		w = limitedFile{f}
	}
	if _, err = io.Copy(w, r); err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err == nil {
		err = root.Rename(temp, name)
	}
	if err != nil {
		_ = root.Remove(temp) // report the original error
		return err
	}

	syncDir(root, path.Dir(name))
	return nil
}

func create(root *os.Root, name string) (*os.File, error) {
	if err := makeDirs(root, path.Dir(name)); err != nil {
		return nil, err
	}
	return root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
}

func makeDirs(root *os.Root, dir string) error {
	if err := checkDirs(root, dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	parent := path.Dir(dir)
	if err := makeDirs(root, parent); err != nil {
		return err
	}
	if err := root.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	inheritOwner(root, dir)
	syncDir(root, parent)
	return nil
}

// A limitedFile refuses a write that would fill its disk beyond MaxPercent.
type limitedFile struct{ f *os.File }

func (l limitedFile) Write(b []byte) (int, error) {
	used, available, err := diskUsage(l.f)
	if err != nil {
		return 0, err
	}
	if (used+uint64(len(b)))*100 > (used+available)*MaxPercent {
		return 0, ErrLimit
	}
	return l.f.Write(b)
}
