package mirror

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/atomicfile"
)

// A Disk holds the files of one copy.
type Disk interface {
	// Open opens a file, and creates it if necessary. What the file contains is then durable.
	Open(name string) (File, error)
	// ReadFile returns fs.ErrNotExist if the file does not exist.
	ReadFile(name string) ([]byte, error)
	// WriteFile replaces a file atomically and durably. From the third time on, it works on a full
	// disk.
	WriteFile(name string, data []byte) error
}

// A File is a file on a Disk. Its changes are durable after Sync. Its methods may be called
// concurrently.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	// Zero fills a range with zeros. Its space stays reserved.
	Zero(off, n int64) error
	Sync() error
	Size() int64
	// Reserve extends the file with zeros and allocates its space.
	Reserve(size int64) error
	// NextData returns the first offset from off on that may hold anything but zeros. The result is
	// at least Size if there is none.
	NextData(off int64) int64
}

// Dir is the Disk in a directory.
type Dir string

func (d Dir) ReadFile(name string) ([]byte, error) {
	// WriteFile reuses the previous version, so a slow reader can see a mixture.
	for previous := []byte(nil); ; {
		data, err := os.ReadFile(filepath.Join(string(d), name))
		if err != nil || bytes.Equal(data, previous) {
			return data, err
		}
		previous = data
	}
}

// WriteFile overwrites the previous version and exchanges the two, which needs no free space.
func (d Dir) WriteFile(name string, data []byte) error {
	path := filepath.Join(string(d), name)
	spare, err := os.OpenFile(path+".spare", os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = spare.Write(data)
	if err := errors.Join(err, spare.Truncate(int64(len(data))), spare.Sync(), spare.Close()); err != nil {
		return err
	}
	// The exchange fails for the first version, and on some file systems.
	if unix.Renameat2(unix.AT_FDCWD, spare.Name(), unix.AT_FDCWD, path, unix.RENAME_EXCHANGE) != nil {
		if err := os.Rename(spare.Name(), path); err != nil {
			return err
		}
	}
	return atomicfile.SyncDir(string(d))
}

func (d Dir) Open(name string) (File, error) {
	if err := os.Mkdir(string(d), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	f, err := os.OpenFile(filepath.Join(string(d), name), os.O_RDWR|os.O_CREATE|unix.O_NOATIME, 0o600)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err := errors.Join(err, f.Sync(), atomicfile.SyncDir(string(d)), atomicfile.SyncDir(filepath.Dir(string(d)))); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	out := &osFile{File: f}
	out.size.Store(info.Size())
	out.dropCache() // after a failed sync, the cache can hold data that the disk lacks
	return out, nil
}

type osFile struct {
	*os.File
	size     atomic.Int64 // as of Open or Reserve
	accessed atomic.Int64 // bytes read or written since the cache was dropped
}

const (
	// maxCached limits how much of an image stays in the page cache. The volume's own file system
	// caches the same data.
	maxCached = 64 << 20
	// largeWrite is the size from which a write is sent to the disk without waiting for a sync.
	largeWrite = 128 << 10
)

func (f *osFile) control(op string, call func(fd int) error) error {
	raw, err := f.SyscallConn()
	if err != nil {
		return err
	}
	if cerr := raw.Control(func(fd uintptr) {
		for err = unix.EINTR; errors.Is(err, unix.EINTR); {
			err = call(int(fd))
		}
	}); cerr != nil {
		return cerr
	}
	if err != nil {
		return &fs.PathError{Op: op, Path: f.Name(), Err: err}
	}
	return nil
}

func (f *osFile) dropCache() {
	_ = f.control("fadvise", func(fd int) error { return unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED) }) // only advice
}

func (f *osFile) account(n int) {
	if f.accessed.Add(int64(n)) >= maxCached && f.accessed.Swap(0) >= maxCached {
		go f.dropCache()
	}
}

func (f *osFile) ReadAt(p []byte, off int64) (int, error) {
	defer f.account(len(p))
	return f.File.ReadAt(p, off)
}

func (f *osFile) WriteAt(p []byte, off int64) (int, error) {
	// A write would extend a truncated file, whose holes would then read as zeros.
	if err := f.checkIntact(); err != nil {
		return 0, err
	}
	defer f.account(len(p))
	n, err := f.File.WriteAt(p, off)
	if err == nil && n >= largeWrite {
		err = f.control("start writeback", func(fd int) error { return unix.SyncFileRange(fd, off, int64(n), unix.SYNC_FILE_RANGE_WRITE) })
	}
	return n, err
}

func (f *osFile) Size() int64 { return f.size.Load() }

func (f *osFile) Sync() error {
	if err := f.control("sync", unix.Fdatasync); err != nil {
		return err
	}
	return f.checkIntact()
}

func (f *osFile) checkIntact() error {
	var st unix.Stat_t
	size := f.Size()
	err := f.control("stat", func(fd int) error { return unix.Fstat(fd, &st) })
	if err == nil && (st.Nlink == 0 || st.Size < size) {
		return fmt.Errorf("%s was deleted or truncated", f.Name())
	}
	return err
}

func (f *osFile) Reserve(size int64) error {
	if err := f.checkIntact(); err != nil {
		return err
	}
	err := f.control("reserve space for", func(fd int) error {
		var st unix.Statfs_t
		// A failed allocation would leave the disk full until it is undone.
		if err := unix.Fstatfs(fd, &st); err == nil && size-f.Size() > int64(st.Bavail)*st.Bsize {
			return unix.ENOSPC
		}
		err := unix.Fallocate(fd, 0, 0, size)
		if errors.Is(err, unix.EOPNOTSUPP) {
			return unix.Ftruncate(fd, max(size, f.Size()))
		}
		if err != nil {
			_ = unix.Ftruncate(fd, f.Size()) // frees what was allocated
		}
		return err
	})
	if err == nil {
		f.size.Store(max(size, f.Size()))
	}
	return err
}

func (f *osFile) Zero(off, n int64) error {
	err := f.control("zero", func(fd int) error {
		err := unix.Fallocate(fd, unix.FALLOC_FL_ZERO_RANGE|unix.FALLOC_FL_KEEP_SIZE, off, n)
		if !errors.Is(err, unix.EOPNOTSUPP) {
			return err
		}
		if err := unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, off, n); err != nil {
			return err
		}
		if err := unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, off, n); !errors.Is(err, unix.EOPNOTSUPP) {
			return err
		}
		return nil
	})
	if !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}
	for end := off + n; off < end; off += blockSize {
		if _, err := f.WriteAt(zeros[:min(blockSize, end-off)], off); err != nil {
			return err
		}
	}
	return nil
}

func (f *osFile) NextData(off int64) (next int64) {
	err := f.control("seek", func(fd int) (err error) {
		next, err = unix.Seek(fd, off, unix.SEEK_DATA)
		return err
	})
	switch {
	case errors.Is(err, unix.ENXIO) && f.checkIntact() == nil: // lost data must not pass for zeros
		return max(off, f.Size())
	case err != nil:
		return off
	}
	return next
}
