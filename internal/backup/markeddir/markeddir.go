// Package markeddir stores backups in a directory whose disk may be unmounted or exchanged at any time.
//
// Each operation opens the directory, checks its mark through that descriptor, and uses only that
// descriptor. It therefore never reaches the disk below an empty mount point, and does not keep the disk
// busy afterwards. The agent runs as root, so the package touches only regular files that have the names
// of a backup's files, and follows no link inside the directory.
package markeddir

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"syscall"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
)

// A Dir is a clusterbackup.Store on one marked disk.
type Dir struct {
	Path   string
	MarkID string
	// Limited keeps the usage of the disk below MaxPercent.
	Limited bool
}

// Open returns the Dir for the disk that is now at a path. The error may match clusterbackup.ErrUnmarked.
func Open(path string) (Dir, error) {
	root, id, err := openMarked(path)
	if err != nil {
		return Dir{}, err
	}
	release(root)
	return Dir{Path: path, MarkID: id}, nil
}

// Mark is clusterbackup.Mark for a directory.
func Mark(ctx context.Context, path string, expectBackups bool) error {
	if _, err := Open(path); !errors.Is(err, clusterbackup.ErrUnmarked) {
		return err
	}
	if err := clusterbackup.Mark(ctx, clusterbackup.Dir(path), expectBackups); err != nil {
		return err
	}

	root, _, err := openMarked(path)
	if err != nil {
		return err
	}
	defer release(root)
	inheritOwner(root, clusterbackup.MarkFile)
	return nil
}

func openMarked(path string) (_ *os.Root, id string, _ error) {
	root, err := os.OpenRoot(path)
	if err == nil {
		if id, err = readMark(root); err == nil {
			return root, id, nil
		}
		release(root)
	}

	if errors.Is(err, fs.ErrNotExist) {
		err = clusterbackup.ErrUnmarked
	}
	return nil, "", fmt.Errorf("%s: %w", path, err)
}

func release(root *os.Root) {
	_ = root.Close() // no writes are pending
}

func readMark(root *os.Root) (string, error) {
	f, err := openRegular(root, clusterbackup.MarkFile)
	if err != nil {
		return "", err
	}
	defer f.Close()
	return clusterbackup.ReadMarkID(f)
}

func (d Dir) openRoot() (*os.Root, error) {
	root, id, err := openMarked(d.Path)
	if err != nil {
		return nil, err
	}
	if id != d.MarkID {
		release(root)
		return nil, fmt.Errorf("%s: %w", d.Path, clusterbackup.ErrOtherDisk)
	}
	return root, nil
}

// openFor is like openRoot, but first checks the name of a file.
func (d Dir) openFor(name string) (*os.Root, error) {
	if !clusterbackup.IsStoreName(name) {
		return nil, fmt.Errorf("%.100q is not a file of a backup", name)
	}
	return d.openRoot()
}

// checkDirs returns an error unless dir and its parents are directories, and not links to them.
func checkDirs(root *os.Root, dir string) error {
	for ; dir != "."; dir = path.Dir(dir) {
		info, err := root.Lstat(dir)
		if err != nil {
			return err
		}
		if !info.IsDir() {
			return fmt.Errorf("%s is a file or a link, but should be a directory", dir)
		}
	}
	return nil
}

func openRegular(root *os.Root, name string) (*os.File, error) {
	if err := checkDirs(root, path.Dir(name)); err != nil {
		return nil, err
	}
	info, err := root.Lstat(name)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", name)
	}
	return root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0)
}

func (d Dir) open(name string) (*os.File, error) {
	root, err := d.openFor(name)
	if err != nil {
		return nil, err
	}
	defer release(root)
	return openRegular(root, name)
}

// Open implements clusterbackup.Store.
func (d Dir) Open(_ context.Context, name string) (io.ReadCloser, error) {
	f, err := d.open(name)
	if err != nil {
		return nil, err
	}
	return f, nil
}

// OpenRange implements clusterbackup.Store.
func (d Dir) OpenRange(_ context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	f, err := d.open(name)
	if err != nil {
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{io.NewSectionReader(f, offset, length), f}, nil
}

// List implements clusterbackup.Store.
func (d Dir) List(ctx context.Context) ([]clusterbackup.Entry, error) {
	root, err := d.openRoot()
	if err != nil {
		return nil, err
	}
	defer release(root)

	return clusterbackup.ListDirs(ctx, func(_ context.Context, dir string, match func(string) bool) ([]fs.FileInfo, error) {
		if match == nil {
			match = func(name string) bool { return clusterbackup.IsStoreName(dir + "/" + name) }
		}
		return readDir(root, dir, match)
	})
}

func readDir(root *os.Root, dir string, match func(string) bool) ([]fs.FileInfo, error) {
	if err := checkDirs(root, dir); err != nil {
		return nil, err
	}
	f, err := root.Open(dir)
	if err != nil {
		return nil, err
	}
	defer f.Close()

	all, err := f.Readdir(-1)
	var matching []fs.FileInfo
	for _, info := range all {
		if match(info.Name()) {
			matching = append(matching, info)
		}
	}
	return matching, err
}

// Remove implements clusterbackup.Store. It also removes the directories that become empty.
func (d Dir) Remove(_ context.Context, name string) error {
	root, err := d.openFor(name)
	if err != nil {
		return err
	}
	defer release(root)

	dir := path.Dir(name)
	if err = checkDirs(root, dir); err == nil {
		err = root.Remove(name)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	// A backup's record must not outlive its data in a power failure. Packs are too many to sync.
	if top, _, _ := strings.Cut(name, "/"); clusterbackup.IsID(top) {
		syncDir(root, dir)
	}
	for _, dir := range clusterbackup.EmptiedDirs(name) {
		if root.Remove(dir) != nil { // other files remain
			break
		}
	}
	return nil
}

// syncDir ignores errors, because not every file system can sync a directory.
func syncDir(root *os.Root, dir string) {
	if f, err := root.Open(dir); err == nil {
		_ = f.Sync()
		f.Close()
	}
}
