package mirror

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// Dir is the Disk in a directory.
type Dir string

func (d Dir) path(name string) string { return filepath.Join(string(d), name) }

// ReadFile reads the file until two results are equal. WriteFile reuses the previous version, so a
// slow reader can see a mixture.
func (d Dir) ReadFile(name string) ([]byte, error) {
	var previous []byte
	for {
		data, err := os.ReadFile(d.path(name))
		if err != nil || bytes.Equal(data, previous) {
			return data, err
		}
		previous = data
	}
}

// WriteFile overwrites the previous version and exchanges the two, which needs no free space.
func (d Dir) WriteFile(name string, data []byte) error {
	path := d.path(name)
	spare := path + ".spare"
	if err := overwrite(spare, data); err != nil {
		return err
	}

	err := unix.Renameat2(unix.AT_FDCWD, spare, unix.AT_FDCWD, path, unix.RENAME_EXCHANGE)
	if err != nil {
		// The exchange fails for the first version, and on some file systems.
		if err := os.Rename(spare, path); err != nil {
			return err
		}
	}

	return atomicfile.SyncDir(string(d))
}

// overwrite replaces the content of a file durably. It truncates the file only after the write, so
// that the file keeps its blocks.
func overwrite(path string, data []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}

	disableCopyOnWrite(file)

	_, writeErr := file.Write(data)
	truncateErr := file.Truncate(int64(len(data)))
	syncErr := file.Sync()
	closeErr := file.Close()
	return errors.Join(writeErr, truncateErr, syncErr, closeErr)
}

func (d Dir) Remove(name string) error {
	if err := os.Remove(d.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return atomicfile.SyncDir(string(d))
}

func (d Dir) List() ([]string, error) {
	entries, err := os.ReadDir(string(d))
	if err != nil {
		return nil, err
	}

	var names []string
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names, nil
}

// Free excludes the node's headroom.
func (d Dir) Free() (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(string(d), &st); err != nil {
		return 0, &fs.PathError{Op: "statfs", Path: string(d), Err: err}
	}
	return aboveHeadroom(&st), nil
}

// Open also creates the directory if necessary. An undo file does not grow beyond the node's margin.
func (d Dir) Open(name string) (File, error) {
	dir := string(d)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}

	file, err := os.OpenFile(d.path(name), os.O_RDWR|os.O_CREATE|unix.O_NOATIME, 0o600)
	if err != nil {
		return nil, err
	}

	disableCopyOnWrite(file)

	info, statErr := file.Stat()
	syncErr := file.Sync()
	dirErr := atomicfile.SyncDir(dir)
	parentErr := atomicfile.SyncDir(filepath.Dir(dir))
	if err := errors.Join(statErr, syncErr, dirErr, parentErr); err != nil {
		closeErr := file.Close()
		return nil, errors.Join(err, closeErr)
	}

	f := &osFile{file: file}
	f.size.Store(info.Size())
	f.dropCache() // after a failed sync, the cache can hold data that the disk lacks

	if strings.HasPrefix(name, undo.FilePrefix) && name != SumsFile {
		return newLimitedFile(f), nil
	}
	return f, nil
}

const (
	// maxCached limits how much of an image stays in the page cache. The volume's own file system
	// caches the same data.
	maxCached = 64 << 20
	// largeWrite is the size from which a write is sent to the disk without waiting for a sync.
	largeWrite = 128 << 10
)

// An osFile is a File in a Dir.
type osFile struct {
	file     *os.File
	size     atomic.Int64 // as of Open, Reserve or Release
	sparse   atomic.Bool  // Release was called after Reserve
	accessed atomic.Int64 // bytes read or written since the cache was dropped
}

func (f *osFile) Close() error { return f.file.Close() }

func (f *osFile) Size() int64 { return f.size.Load() }

func (f *osFile) ReadAt(p []byte, off int64) (int, error) {
	defer f.countAccess(len(p))
	return f.file.ReadAt(p, off)
}

func (f *osFile) WriteAt(p []byte, off int64) (int, error) {
	// A write would extend a truncated file, whose holes would then read as zeros. A deleted one
	// keeps its data, so it is enough that Sync fails.
	if err := f.checkSize(); err != nil {
		return 0, err
	}

	defer f.countAccess(len(p))
	n, err := f.file.WriteAt(p, off)
	if err != nil {
		return n, err
	}

	if n >= largeWrite {
		err = f.startWriteback(off, int64(n))
	}
	return n, err
}

// startWriteback sends a range to the disk without waiting for it.
func (f *osFile) startWriteback(off, n int64) error {
	return f.control("start writeback", func(fd int) error {
		return unix.SyncFileRange(fd, off, n, unix.SYNC_FILE_RANGE_WRITE)
	})
}

func (f *osFile) Sync() error {
	if err := f.control("sync", unix.Fdatasync); err != nil {
		return err
	}
	return f.checkIntact()
}

func (f *osFile) Reserve(size int64) error {
	if err := f.checkIntact(); err != nil {
		return err
	}

	err := f.control("reserve space for", func(fd int) error { return f.allocate(fd, size) })
	if err != nil {
		return err
	}

	f.size.Store(max(size, f.Size()))
	f.sparse.Store(false)
	return nil
}

// allocate allocates the first size bytes of the file. If the file system cannot allocate in
// advance, it only extends the file.
func (f *osFile) allocate(fd int, size int64) error {
	// A failed allocation would leave the disk full until it is undone.
	var st unix.Statfs_t
	if err := unix.Fstatfs(fd, &st); err == nil {
		available := int64(st.Bavail) * st.Bsize
		if f.unallocated(fd, size) > available {
			return unix.ENOSPC
		}
	}

	err := unix.Fallocate(fd, 0, 0, size)
	if errors.Is(err, unix.EOPNOTSUPP) {
		return unix.Ftruncate(fd, max(size, f.Size()))
	}
	if err != nil {
		_ = unix.Ftruncate(fd, f.Size()) // frees what was allocated
	}
	return err
}

// unallocated returns how much space the first size bytes of the file still need.
func (f *osFile) unallocated(fd int, size int64) int64 {
	// A file that grows was allocated in full, whatever a compressing file system reports.
	var st unix.Stat_t
	if size > f.Size() || unix.Fstat(fd, &st) != nil {
		return size - f.Size()
	}
	return size - allocatedBytes(&st)
}

func (f *osFile) Zero(off, n int64) error {
	if f.sparse.Load() {
		return f.Punch(off, n) // or a trim would reserve the space again
	}
	return f.zeroWith(zeroRange, off, n)
}

// zeroWith calls zeroRange or punchHole. If the file system refuses that, it overwrites the data.
func (f *osFile) zeroWith(zero func(fd int, off, n int64) error, off, n int64) error {
	err := f.control("zero", func(fd int) error { return zero(fd, off, n) })
	if errors.Is(err, unix.EOPNOTSUPP) || undo.IsDiskFull(err) { // btrfs and XFS need space for either call
		return f.overwriteData(off, off+n)
	}
	return err
}

// zeroRange zeroes a range without writing data. It returns EOPNOTSUPP if the file system cannot.
func zeroRange(fd int, off, n int64) error {
	err := unix.Fallocate(fd, unix.FALLOC_FL_ZERO_RANGE|unix.FALLOC_FL_KEEP_SIZE, off, n)
	if !errors.Is(err, unix.EOPNOTSUPP) {
		return err
	}

	err = punchHole(fd, off, n)
	if err != nil {
		return err
	}

	// The hole has released its space. Reserve it again, if the file system can.
	err = unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, off, n)
	if errors.Is(err, unix.EOPNOTSUPP) {
		return nil
	}
	return err
}

func (f *osFile) NextData(off int64) int64 {
	next, err := f.seek(off, unix.SEEK_DATA)
	if err == nil {
		return next
	}

	// ENXIO means that no data follows. The lost data of a truncated file must not pass for zeros.
	if errors.Is(err, unix.ENXIO) && f.checkIntact() == nil {
		return max(off, f.Size())
	}
	return off
}

func (f *osFile) seek(off int64, whence int) (int64, error) {
	var next int64
	err := f.control("seek", func(fd int) error {
		var err error
		next, err = unix.Seek(fd, off, whence)
		return err
	})
	return next, err
}

// checkSize is like checkIntact, but cheaper, and ignores a deletion.
func (f *osFile) checkSize() error {
	size := f.Size() // first, as in checkIntact

	end, err := f.seek(0, unix.SEEK_END)
	if err == nil && end < size {
		return fmt.Errorf("%s was truncated", f.file.Name())
	}
	return err
}

// checkIntact returns an error if the file was deleted or truncated. I/O on such a file succeeds.
func (f *osFile) checkIntact() error {
	// Read the expected size first: a concurrent Reserve raises it after it has extended the file.
	size := f.Size()

	// Once its times have been read, as by fstat, Linux updates the inode at the next write.
	var st unix.Statx_t
	err := f.control("stat", func(fd int) error {
		return unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_NLINK|unix.STATX_SIZE, &st)
	})
	if err != nil {
		return err
	}

	if st.Nlink == 0 || int64(st.Size) < size {
		return fmt.Errorf("%s was deleted or truncated", f.file.Name())
	}
	return nil
}

// countAccess drops the cache in the background after every maxCached bytes.
func (f *osFile) countAccess(n int) {
	accessed := f.accessed.Add(int64(n))
	if accessed < maxCached {
		return
	}

	// Concurrent callers can all exceed the limit. Only the first to reset the counter drops.
	accessed = f.accessed.Swap(0)
	if accessed >= maxCached {
		go f.dropCache()
	}
}

func (f *osFile) dropCache() { f.DropCache(0, 0) } // a length of 0 extends to the end

func (f *osFile) DropCache(off, n int64) {
	// This is only advice, so an error does not matter.
	_ = f.control("fadvise", func(fd int) error {
		return unix.Fadvise(fd, off, n, unix.FADV_DONTNEED)
	})
}

// control passes the file's descriptor to call, and repeats the call if a signal interrupts it.
// Errors name the operation op.
func (f *osFile) control(op string, call func(fd int) error) error {
	raw, err := f.file.SyscallConn()
	if err != nil {
		return err
	}

	var callErr error
	err = raw.Control(func(fd uintptr) {
		callErr = call(int(fd))
		for errors.Is(callErr, unix.EINTR) {
			callErr = call(int(fd))
		}
	})
	if err != nil {
		return err
	}

	if callErr != nil {
		return &fs.PathError{Op: op, Path: f.file.Name(), Err: callErr}
	}
	return nil
}
