// Package atomicfile replaces files atomically: a reader sees either the old or the new content,
// never a partial write. The shim uses it, so it has no heavy dependencies, and it must build on
// every platform that the CLI supports.
package atomicfile

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// Durability specifies which failures the new content survives once a write has returned.
type Durability int

const (
	// Unsynced content survives a crash of this process. A power failure may leave the old content,
	// the new content or an empty file.
	Unsynced Durability = iota
	// Synced content also survives a power failure. A power failure during the write leaves either
	// the old or the new content.
	Synced
)

// TempPath returns the path of the temporary file, next to path, that receives the new content. An
// interrupted write leaves it behind, and the next write to path replaces it.
func TempPath(path string) string {
	return filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".new")
}

// Replace atomically replaces a file with the content that fill writes. The file has mode 0600. On
// failure the file is unchanged and the temporary file is removed. Concurrent writes to the same
// file are not allowed.
func Replace(path string, durability Durability, fill func(io.Writer) error) error {
	tmp := TempPath(path)
	const flags = os.O_WRONLY | os.O_CREATE | os.O_EXCL
	f, err := os.OpenFile(tmp, flags, 0o600)
	if errors.Is(err, fs.ErrExist) {
		if err = os.Remove(tmp); err == nil {
			f, err = os.OpenFile(tmp, flags, 0o600)
		}
	}
	if err != nil {
		return err
	}
	err = replace(f, path, durability, func(f *os.File) error { return fill(f) })
	if err != nil || durability != Synced {
		return err
	}
	return SyncDir(filepath.Dir(path))
}

// ReplaceShared is like Replace, but several processes may write the file concurrently, and it may
// be in any user directory. The last writer to finish wins. fill may read back what it has written.
// A power failure leaves either the old or the new content; the new content is durable if the file
// system supports it.
func ReplaceShared(path string, fill func(*os.File) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(TempPath(path))+"-*") // mode 0600
	if err != nil {
		return err
	}
	if err := replace(f, path, Synced, fill); err != nil {
		return err
	}
	_ = SyncDir(filepath.Dir(path)) // not supported on every system
	return nil
}

// replace fills f and renames it to path. It removes f on failure.
func replace(f *os.File, path string, durability Durability, fill func(*os.File) error) (err error) {
	defer func() {
		if err != nil {
			_ = os.Remove(f.Name()) // report the original error
		}
	}()
	err = fill(f)
	if err == nil && durability == Synced {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}

// Write replaces a file with [Synced] durability.
func Write(path string, data []byte) error { return write(path, Synced, data) }

// WriteUnsynced replaces a file with [Unsynced] durability.
func WriteUnsynced(path string, data []byte) error { return write(path, Unsynced, data) }

func write(path string, durability Durability, data []byte) error {
	return Replace(path, durability, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// SyncDir flushes a directory's entries to disk so that they survive a power failure.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
