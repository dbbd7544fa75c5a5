package disk

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

const (
	// DefaultReserve is the space reserved for the agent, in bytes. On a small disk the reserve is
	// limited to 1/reserveShare of its size.
	DefaultReserve = 64 << 20
	reserveShare   = 32

	reserveFile = ".reserve"
	probeFile   = ".probe"
	touchFile   = ".touch"
)

// dirMedium is the Medium that holds a local directory.
type dirMedium struct {
	dir        string
	size, want atomic.Uint64
}

// ForDir returns the Medium that holds dir, which must exist. An in-memory file system gets no
// reserve, because it would consume RAM.
func ForDir(dir string) (Medium, error) {
	f := &dirMedium{dir: dir}
	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return nil, fmt.Errorf("stat file system of %s: %w", dir, err)
	}
	if kind := int64(stat.Type); kind != unix.TMPFS_MAGIC && kind != unix.RAMFS_MAGIC { //nolint:unconvert // int32 on some platforms
		f.want.Store(min(DefaultReserve, stat.Blocks*uint64(stat.Bsize)/reserveShare)) //nolint:gosec // block sizes are positive
	}
	if info, err := os.Stat(f.path(reserveFile)); err == nil {
		f.size.Store(min(uint64(info.Size()), f.want.Load())) //nolint:gosec // file sizes are not negative
	}
	if err := os.Remove(f.path(probeFile)); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.EROFS) {
		return nil, fmt.Errorf("remove old probe file: %w", err)
	}
	return f, nil
}

func (f *dirMedium) path(name string) string { return filepath.Join(f.dir, name) }

// Space calls statfs, which does no disk I/O.
func (f *dirMedium) Space() (free uint64, readOnly bool, err error) {
	var stat unix.Statfs_t
	if err := unix.Statfs(f.dir, &stat); err != nil {
		return 0, false, fmt.Errorf("stat file system of %s: %w", f.dir, err)
	}
	return stat.Bavail * uint64(stat.Bsize), stat.Flags&unix.ST_RDONLY != 0, nil //nolint:gosec // block sizes are positive
}

// Probe exercises a complete write: it creates, writes, syncs and removes a file.
func (f *dirMedium) Probe() (err error) {
	file, err := os.OpenFile(f.path(probeFile), os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return fmt.Errorf("probe disk: %w", err)
	}
	_, err = file.Write(make([]byte, 4096))
	if err = errors.Join(err, file.Sync(), file.Close(), os.Remove(file.Name())); err != nil {
		return fmt.Errorf("probe disk: %w", err)
	}
	return nil
}

// Touch overwrites a dedicated file in place, so that no block is allocated or freed.
func (f *dirMedium) Touch() error { return touch(f.path(touchFile)) }

func touch(path string) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("touch disk: %w", err)
	}
	_, err = file.WriteAt([]byte("skein\n"), 0)
	if err = errors.Join(err, unix.Fdatasync(int(file.Fd())), file.Close()); err != nil { //nolint:gosec // file descriptors fit in an int
		return fmt.Errorf("touch disk: %w", err)
	}
	return nil
}

func (f *dirMedium) Reserve() (size, want uint64) { return f.size.Load(), f.want.Load() }

// CreateReserve allocates blocks without writing to them. If the file system does not support
// fallocate, the reserve is disabled.
func (f *dirMedium) CreateReserve() error {
	want := f.want.Load()
	file, err := os.OpenFile(f.path(reserveFile), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("create disk reserve: %w", err)
	}
	err = unix.Fallocate(int(file.Fd()), 0, 0, int64(want)) //nolint:gosec // at most 64 MiB
	if errors.Is(err, unix.EOPNOTSUPP) {
		f.want.Store(0)
	}
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
		f.size.Store(0)
		return errors.Join(fmt.Errorf("create disk reserve: %w", err), os.Remove(file.Name()))
	}
	f.size.Store(want)
	return nil
}

// FreeReserve deletes the reserve and waits until the space is usable. A journaling file system
// releases the space only at the next journal commit.
func (f *dirMedium) FreeReserve() error {
	if err := os.Remove(f.path(reserveFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("free disk reserve: %w", err)
	}
	f.size.Store(0)
	dir, err := os.Open(f.dir)
	if err != nil {
		return fmt.Errorf("free disk reserve: %w", err)
	}
	if err := errors.Join(dir.Sync(), dir.Close()); err != nil {
		return fmt.Errorf("free disk reserve: %w", err)
	}
	return nil
}
