package clusterbackup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// A Store holds the files of backups. Names have the form ID/FILE or packs/SET/FILE. A Store
// must be safe for concurrent use, and must list every file whose Put has returned.
type Store interface {
	// Put stores a file completely or not at all. sizeHint is its estimated size.
	Put(ctx context.Context, name string, r io.Reader, sizeHint int64) error
	Open(ctx context.Context, name string) (io.ReadCloser, error)
	// OpenRange reads at most length bytes, starting at offset. length is positive. If the file ends
	// before that, the error is io.EOF or matches io.ErrUnexpectedEOF.
	OpenRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error)
	// List returns the files of all backups, and then the packs. It may include other files.
	List(ctx context.Context) ([]Entry, error)
	// Remove succeeds if the file does not exist.
	Remove(ctx context.Context, name string) error
}

// A DistantStore is a Store whose requests take several round trips.
type DistantStore interface {
	// Parallelism returns how many times the usual number of requests keep the connection busy.
	Parallelism() int
}

func parallelism(store Store) int {
	if distant, ok := store.(DistantStore); ok {
		return distant.Parallelism()
	}
	return 1
}

// An Entry is a file in a Store.
type Entry struct {
	Name     string
	Size     int64
	Modified time.Time // by the store's clock
}

// parallel is the number of requests that are sent to a Store at once.
const parallel = 8

// forEach calls f for the items concurrently, until it fails or ctx is canceled.
func forEach[T any](ctx context.Context, items []T, f func(context.Context, T) error) error {
	return forEachUpTo(ctx, parallel, items, f)
}

// forEachSmall is forEach for requests that transfer little data, so that round trips dominate their time.
func forEachSmall[T any](ctx context.Context, store Store, items []T, f func(context.Context, T) error) error {
	return forEachUpTo(ctx, parallel*parallelism(store), items, f)
}

func forEachUpTo[T any](ctx context.Context, limit int, items []T, f func(context.Context, T) error) error {
	group, running := errgroup.WithContext(ctx)
	group.SetLimit(limit)
	for _, item := range items {
		if running.Err() != nil {
			break
		}
		group.Go(func() error { return f(running, item) })
	}
	return cmp.Or(group.Wait(), ctx.Err())
}

// readMetadata reads up to maxMetadata bytes of a file.
func readMetadata(ctx context.Context, store Store, name string) ([]byte, error) {
	r, err := store.Open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, maxMetadata))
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
	if strings.HasPrefix(name, packsDir+"/") {
		_ = atomicfile.SyncDir(d.path(packsDir))
	}
	return atomicfile.ReplaceShared(path, func(f *os.File) error {
		_, err := io.Copy(f, r)
		return err
	})
}

// Open implements Store.
func (d Dir) Open(_ context.Context, name string) (io.ReadCloser, error) {
	return os.Open(d.path(name))
}

// OpenRange implements Store.
func (d Dir) OpenRange(_ context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	f, err := os.Open(d.path(name))
	if err != nil {
		return nil, err
	}
	return struct {
		io.Reader
		io.Closer
	}{io.NewSectionReader(f, offset, length), f}, nil
}

// List implements Store.
func (d Dir) List(ctx context.Context) ([]Entry, error) { return ListDirs(ctx, d.readDir) }

// readDir is a DirReader that follows links.
func (d Dir) readDir(_ context.Context, dir string, match func(string) bool) ([]fs.FileInfo, error) {
	entries, err := os.ReadDir(d.path(dir))
	if err != nil {
		return nil, err
	}

	var out []fs.FileInfo
	for _, e := range entries {
		if match != nil && !match(e.Name()) {
			continue
		}
		info, err := os.Stat(d.path(dir + "/" + e.Name()))
		if errors.Is(err, fs.ErrNotExist) { // the temporary file of a running backup
			continue
		}
		if err != nil {
			return nil, err
		}
		out = append(out, info)
	}
	return out, nil
}

// Remove implements Store. When it removes the last file of a directory, it also removes the
// directory.
func (d Dir) Remove(_ context.Context, name string) error {
	if err := os.Remove(d.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	dir := filepath.Dir(d.path(name))
	if strings.HasSuffix(name, "/"+recordFile) {
		_ = atomicfile.SyncDir(dir) // the record must not outlive the backup's data in a power failure
	}
	if os.Remove(dir) == nil && strings.HasPrefix(name, packsDir+"/") { // fails while other files remain
		_ = os.Remove(d.path(packsDir))
	}
	return nil
}
