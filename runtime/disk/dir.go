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

// ForDir returns the Medium that holds dir, which must exist.
func ForDir(dir string) (Medium, error) {
	f := &dirMedium{dir: dir}
	var stat unix.Statfs_t
	if err := unix.Statfs(dir, &stat); err != nil {
		return nil, fmt.Errorf("stat file system of %s: %w", dir, err)
	}
	f.want.Store(reserveSize(&stat))
	f.measureReserve()
	if err := os.Remove(f.path(probeFile)); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.EROFS) {
		return nil, fmt.Errorf("remove old probe file: %w", err)
	}
	return f, nil
}

// reserveSize returns the desired size of the reserve. An in-memory file system gets no reserve,
// because it would consume RAM.
func reserveSize(stat *unix.Statfs_t) uint64 {
	if kind := int64(stat.Type); kind == unix.TMPFS_MAGIC || kind == unix.RAMFS_MAGIC { //nolint:unconvert // int32 on some platforms
		return 0
	}
	return min(DefaultReserve, stat.Blocks*uint64(stat.Bsize)/reserveShare)
}

// measureReserve reads the size of the reserve, which MakeRoom may have changed.
func (f *dirMedium) measureReserve() {
	var size uint64
	if info, err := os.Stat(f.path(reserveFile)); err == nil {
		size = min(uint64(info.Size()), f.want.Load())
	}
	f.size.Store(size)
}

func (f *dirMedium) path(name string) string { return filepath.Join(f.dir, name) }

// Space calls statfs, which does no disk I/O.
func (f *dirMedium) Space() (free uint64, readOnly bool, err error) {
	var stat unix.Statfs_t
	if err := unix.Statfs(f.dir, &stat); err != nil {
		return 0, false, fmt.Errorf("stat file system of %s: %w", f.dir, err)
	}
	return stat.Bavail * uint64(stat.Bsize), stat.Flags&unix.ST_RDONLY != 0, nil
}

// Probe exercises a complete write: it creates, writes, syncs and removes a file.
func (f *dirMedium) Probe() (err error) {
	f.measureReserve()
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
func (f *dirMedium) Touch() error {
	f.measureReserve()
	return touch(f.path(touchFile))
}

func touch(path string) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("touch disk: %w", err)
	}
	_, err = file.WriteAt([]byte("skein\n"), 0)
	if err = errors.Join(err, unix.Fdatasync(int(file.Fd())), file.Close()); err != nil {
		return fmt.Errorf("touch disk: %w", err)
	}
	return nil
}

// Reserve omits the part of the reserve that only MakeRoom releases.
func (f *dirMedium) Reserve() (size, want uint64) {
	want = f.want.Load()
	kept := want / rescueShare
	return max(f.size.Load(), kept) - kept, want - kept
}

// CreateReserve allocates blocks without writing to them. If the file system does not support
// fallocate, the reserve is disabled.
func (f *dirMedium) CreateReserve() error {
	want := f.want.Load()
	file, err := os.OpenFile(f.path(reserveFile), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("create disk reserve: %w", err)
	}
	err = unix.Fallocate(int(file.Fd()), 0, 0, int64(want))
	if errors.Is(err, unix.EOPNOTSUPP) {
		f.want.Store(0)
	}
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
		return errors.Join(fmt.Errorf("create disk reserve: %w", err), f.FreeReserve())
	}
	f.size.Store(want)
	return nil
}

// FreeReserve releases the reserve, except for the part that it keeps for MakeRoom.
func (f *dirMedium) FreeReserve() error {
	defer f.measureReserve()
	return shrinkReserve(f.dir, func(int64) int64 { return int64(f.want.Load() / rescueShare) })
}
