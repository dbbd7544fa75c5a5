package clusterbackup

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/skein-dev/skein/internal/atomicfile"
)

// A Store holds the files of backups. Names have the form ID/FILE.
type Store interface {
	// Put stores a file completely or not at all. sizeHint is its estimated size.
	Put(ctx context.Context, name string, r io.Reader, sizeHint int64) error
	Open(ctx context.Context, name string) (io.ReadCloser, error)
	// List returns the files of all backups. It may include other files.
	List(ctx context.Context) ([]Entry, error)
	// Remove succeeds if the file does not exist.
	Remove(ctx context.Context, name string) error
}

// An Entry is a file in a Store.
type Entry struct {
	Name     string
	Size     int64
	Modified time.Time // by the store's clock
}

// A Dir is a Store in a local directory, which Put creates if necessary.
type Dir string

func (d Dir) path(name string) string { return filepath.Join(string(d), filepath.FromSlash(name)) }

// Put implements Store.
func (d Dir) Put(_ context.Context, name string, r io.Reader, _ int64) error {
	path := d.path(name)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	_ = atomicfile.SyncDir(string(d)) // not every file system can sync a directory
	return atomicfile.ReplaceShared(path, func(f *os.File) error {
		_, err := io.Copy(f, r)
		return err
	})
}

// Open implements Store.
func (d Dir) Open(_ context.Context, name string) (io.ReadCloser, error) {
	return os.Open(d.path(name))
}

// List implements Store.
func (d Dir) List(context.Context) ([]Entry, error) {
	dirs, err := os.ReadDir(string(d))
	if err != nil {
		return nil, err
	}
	var out []Entry
	for _, dir := range dirs {
		if !IsID(dir.Name()) {
			continue
		}
		files, err := os.ReadDir(d.path(dir.Name()))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		for _, f := range files {
			name := dir.Name() + "/" + f.Name()
			info, err := os.Stat(d.path(name))
			if errors.Is(err, fs.ErrNotExist) { // the temporary file of a running backup
				continue
			}
			if err != nil {
				return nil, err
			}
			out = append(out, Entry{Name: name, Size: info.Size(), Modified: info.ModTime()})
		}
	}
	return out, nil
}

// Remove implements Store. When it removes a backup's last file, it also removes the directory.
func (d Dir) Remove(_ context.Context, name string) error {
	if err := os.Remove(d.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	_ = os.Remove(filepath.Dir(d.path(name))) // fails while other files remain
	return nil
}
