package mirrortest

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"path"
	"syscall"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror"
)

var (
	errStopped = errors.New("the process has stopped")
	errDamaged = errors.New("the file was deleted or truncated")
)

// A cost is the duration of an operation, in tenths of the disk's latency.
type cost int

const (
	accessCost cost = 1
	syncCost   cost = 10
)

// A mount is a Disk as one process sees it.
type mount struct {
	disk    *Disk
	process int
}

// isRunning reports whether the process has not stopped. The caller holds the disk's mutex.
func (m mount) isRunning() bool { return m.disk.process == m.process }

// do waits for the duration of an operation, and then calls op with the disk's mutex held.
func (m mount) do(c cost, op func(d *Disk) error) error {
	d := m.disk
	d.mu.Lock()
	defer d.mu.Unlock()

	delay := d.latency * time.Duration(c) / time.Duration(syncCost)
	if delay > 0 && m.isRunning() {
		d.mu.Unlock()
		time.Sleep(delay)
		d.mu.Lock()
	}

	for d.hung && m.isRunning() {
		d.resumed.Wait()
	}

	if !m.isRunning() {
		return errStopped
	}
	return op(d)
}

func (m mount) ReadFile(name string) ([]byte, error) {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()

	data, ok := m.disk.small[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return bytes.Clone(data), nil
}

func (m mount) WriteFile(name string, data []byte) error {
	return m.do(syncCost, func(d *Disk) error {
		if d.full && d.small[name] == nil {
			return syscall.ENOSPC
		}
		d.small[name] = bytes.Clone(data)
		return nil
	})
}

func (m mount) Remove(name string) error {
	return m.do(syncCost, func(d *Disk) error {
		delete(d.files, name)
		delete(d.small, name)
		return nil
	})
}

func (m mount) List() ([]string, error) {
	return m.disk.Names(), nil
}

func (m mount) Size() int64 {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()

	return m.disk.size
}

func (m mount) Free() (int64, error) {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()

	m.disk.counts.Measurements++
	return m.disk.free(), nil
}

func (m mount) Spare() (int64, error) {
	m.disk.mu.Lock()
	defer m.disk.mu.Unlock()

	return m.disk.spare(), nil
}

func (m mount) Open(name string) (mirror.File, error) {
	f := &file{mount: m, name: name}
	err := m.do(syncCost, func(d *Disk) error {
		if d.files[name] == nil {
			d.files[name] = newInode()
			d.files[name].sparse = hasHoles(name)
		}

		f.inode = d.files[name]
		f.size = f.inode.size
		f.inode.sync()
		f.inode.stale = nil
		return nil
	})
	return f, err
}

// hasHoles reports whether a file is written at scattered offsets without being allocated.
func hasHoles(name string) bool {
	return path.Base(name) == mirror.SumsFile || path.Base(name) == "dirty"
}

// A file is an open file. Its fields are guarded by the disk's mutex.
type file struct {
	mount  mount
	name   string
	inode  *inode
	size   int64 // as of Open or Reserve
	closed bool
}

// isIntact reports whether the file has been neither deleted nor truncated since it was opened.
func (f *file) isIntact() bool {
	return f.mount.disk.files[f.name] == f.inode && f.inode.size >= f.size
}

// modify is like mount.do, but fails if the file is closed or damaged.
func (f *file) modify(c cost, op func(d *Disk) error) error {
	return f.mount.do(c, func(d *Disk) error {
		if f.closed {
			return fs.ErrClosed
		}
		if !f.isIntact() {
			return errDamaged
		}
		return op(d)
	})
}

func (f *file) ReadAt(p []byte, off int64) (int, error) {
	n := 0
	err := f.mount.do(accessCost, func(d *Disk) error {
		d.counts.BytesRead += int64(len(p))
		for n < len(p) && off < f.inode.size {
			index := off / SectorSize
			if f.inode.unreadable[index] {
				return syscall.EIO
			}

			data := content(f.inode.sector(index))[off%SectorSize:]
			length := min(int64(len(data)), f.inode.size-off)
			n += copy(p[n:], data[:length])
			off = (index + 1) * SectorSize
		}

		if n < len(p) {
			return io.EOF
		}
		return nil
	})
	return n, err
}

func (f *file) WriteAt(p []byte, off int64) (int, error) {
	err := f.modify(accessCost, func(d *Disk) error {
		missing := f.inode.missing(off, int64(len(p)))
		if f.inode.sparse && missing > 0 && !hasHoles(f.name) {
			d.counts.UnallocatedWrites++
		}

		// As in a Dir, the headroom also has room for the header of a new undo file.
		lacks := d.lacks
		if last := (off + int64(len(p)) - 1) / SectorSize; last == 0 || f.inode.backed[last] {
			lacks = d.lacksSpare
		}
		if lacks(missing) {
			return syscall.ENOSPC
		}

		f.inode.write(p, off, int64(len(p)))
		f.inode.size = max(f.inode.size, off+int64(len(p)))
		return nil
	})
	if err != nil {
		return 0, err
	}
	return len(p), nil
}

func (f *file) Zero(off, n int64) error { return f.Punch(off, n) }

// Punch frees space only in a sparse file.
func (f *file) Punch(off, n int64) error {
	return f.modify(accessCost, func(*Disk) error {
		f.inode.zero(off, n)
		return nil
	})
}

// Allocate only checks for room unless the file is sparse.
func (f *file) Allocate(off, n int64) error {
	return f.modify(accessCost, func(d *Disk) error {
		d.counts.Allocations++
		if d.quota {
			return syscall.EDQUOT
		}
		if d.lacksSpare(f.inode.missing(off, n)) {
			return syscall.ENOSPC
		}

		for index := off / SectorSize; index*SectorSize < off+n; index++ {
			f.inode.backed[index] = true
		}
		return nil
	})
}

func (f *file) Sync() error {
	return f.modify(syncCost, func(d *Disk) error {
		d.counts.Syncs++
		if d.failSync && len(f.inode.pending) > 0 {
			d.failSync = false
			d.lose(f.inode)
			for index := range f.inode.durable { // a lost zeroing has freed nothing
				f.inode.backed[index] = true
			}
			return syscall.EIO
		}

		f.inode.sync()
		return nil
	})
}

func (f *file) Reserve(size int64) error {
	return f.modify(accessCost, func(d *Disk) error {
		d.counts.Reservations++
		if d.lacks(size - f.inode.allocated()) {
			return syscall.ENOSPC
		}

		f.inode.sparse = false
		f.inode.size = max(f.inode.size, size)
		f.size = max(f.size, size)
		return nil
	})
}

// Release applies to the whole file.
func (f *file) Release(off, n int64) error {
	return f.modify(accessCost, func(*Disk) error {
		f.inode.sparse = true
		f.inode.size = max(f.inode.size, off+n)
		f.size = max(f.size, off+n)
		return nil
	})
}

func (f *file) Size() int64 {
	f.mount.disk.mu.Lock()
	defer f.mount.disk.mu.Unlock()

	return f.size
}

func (f *file) DropCache(off, n int64) {
	f.mount.disk.change(func() {
		maps.DeleteFunc(f.inode.stale, func(index int64, _ sector) bool {
			return off <= index*SectorSize && index*SectorSize < off+n
		})
	})
}

// nearbySectors is how many sectors NextData tries before it searches all sectors of the file.
const nearbySectors = 4

func (f *file) NextData(off int64) int64 {
	f.mount.disk.mu.Lock()
	defer f.mount.disk.mu.Unlock()

	f.mount.disk.counts.Seeks++
	if !f.isIntact() {
		return off
	}

	first := off / SectorSize
	for index := first; index < first+nearbySectors; index++ {
		if f.inode.sector(index) != nil {
			return max(off, index*SectorSize)
		}
	}

	next := max(off, f.size)
	for _, sectors := range []map[int64]sector{f.inode.durable, f.inode.pending} {
		for index := range sectors {
			start := index * SectorSize
			isCloser := off < start && start < next
			if isCloser && f.inode.sector(index) != nil {
				next = start
			}
		}
	}
	return next
}

// NextHole takes allocated sectors without data for holes, as Linux does.
func (f *file) NextHole(off int64) int64 {
	f.mount.disk.mu.Lock()
	defer f.mount.disk.mu.Unlock()

	f.mount.disk.counts.Seeks++
	index := off / SectorSize
	for f.inode.sector(index) != nil {
		index++
	}
	return max(off, index*SectorSize)
}

func (f *file) Allocated() (int64, error) { return f.mount.disk.Allocated(f.name), nil }

func (f *file) Close() error {
	f.mount.disk.change(func() { f.closed = true })
	return nil
}
