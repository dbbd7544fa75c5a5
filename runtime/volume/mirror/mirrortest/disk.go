// Package mirrortest provides a disk and a network in memory, with injectable faults, for tests of
// mirrored volumes. Both work in the virtual time of testing/synctest.
package mirrortest

import (
	"bytes"
	"errors"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// SectorSize is the unit in which writes survive a power loss.
const SectorSize = 4096

var (
	errStopped = errors.New("the process has stopped")
	errDamaged = errors.New("the file was deleted or truncated")
)

// A sector is never modified once it is stored. nil stands for a hole.
type sector = *[SectorSize]byte

type inode struct {
	size, durableSize int64
	durable, pending  map[int64]sector // by index
}

func (n *inode) sector(index int64) sector {
	if s, ok := n.pending[index]; ok {
		return s
	}
	return n.durable[index]
}

func (n *inode) persist(index int64) {
	if s := n.pending[index]; s != nil {
		n.durable[index] = s
	} else {
		delete(n.durable, index)
	}
}

func (n *inode) sync() {
	for index := range n.pending {
		n.persist(index)
	}
	clear(n.pending)
	n.durableSize = n.size
}

// write stores n bytes from p, or zeros if p is nil.
func (n *inode) write(p []byte, off, length int64) {
	for end := off + length; off < end; {
		index := off / SectorSize
		skip := off % SectorSize
		count := min(SectorSize-skip, end-off)
		old := n.sector(index)
		next := sector(nil)
		if p != nil || old != nil && count < SectorSize {
			next = new([SectorSize]byte)
			if old != nil {
				*next = *old
			}
			clear(next[skip : skip+count])
			p = p[copy(next[skip:skip+count], p):]
		}
		if next != nil || old != nil {
			n.pending[index] = next
		}
		off += count
	}
}

// A Disk holds sparse files. Unsynced sectors may or may not survive a power loss.
type Disk struct {
	mu       sync.Mutex
	resumed  *sync.Cond
	rand     *rand.Rand
	files    map[string]*inode
	small    map[string][]byte // written by WriteFile
	process  int               // increases when the process that uses the disk stops
	latency  time.Duration
	hung     bool
	full     bool
	failSync bool
}

// NewDisk returns an empty disk. The seed selects the sectors that survive.
func NewDisk(seed uint64) *Disk {
	d := &Disk{rand: rand.New(rand.NewPCG(seed, 0)), files: map[string]*inode{}, small: map[string][]byte{}}
	d.resumed = sync.NewCond(&d.mu)
	return d
}

func (d *Disk) change(apply func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	apply()
	d.resumed.Broadcast()
}

// SetLatency sets the duration of a sync. A read or a write takes a tenth of it.
func (d *Disk) SetLatency(latency time.Duration) { d.change(func() { d.latency = latency }) }

// SetHung blocks or resumes all I/O.
func (d *Disk) SetHung(hung bool) { d.change(func() { d.hung = hung }) }

// SetFull makes reservations fail or succeed.
func (d *Disk) SetFull(full bool) { d.change(func() { d.full = full }) }

// FailSync makes the next sync that has data to write lose some of it. As on Linux, only that sync
// returns an error.
func (d *Disk) FailSync() { d.change(func() { d.failSync = true }) }

// Crash makes all results of Mount fail from now on. Unsynced writes stay in the cache.
func (d *Disk) Crash() { d.change(func() { d.process++ }) }

// PowerOff is like Crash, but loses a random subset of the unsynced sectors.
func (d *Disk) PowerOff() {
	d.change(func() {
		d.process++
		for _, n := range d.files {
			d.lose(n)
			n.size = n.durableSize
		}
	})
}

func (d *Disk) lose(n *inode) {
	for _, index := range slices.Sorted(maps.Keys(n.pending)) {
		if d.rand.IntN(2) == 0 && index*SectorSize < n.durableSize {
			n.persist(index)
		}
	}
	clear(n.pending)
}

// Snapshot saves the durable state. The function that it returns rolls the disk back to it.
func (d *Disk) Snapshot() (restore func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	files := map[string]*inode{}
	small := maps.Clone(d.small)
	for name, n := range d.files {
		files[name] = &inode{n.durableSize, n.durableSize, maps.Clone(n.durable), map[int64]sector{}}
	}
	return func() {
		d.change(func() {
			d.files = files
			d.small = small
		})
	}
}

// Remove deletes files.
func (d *Disk) Remove(names ...string) {
	d.change(func() {
		for _, name := range names {
			delete(d.files, name)
			delete(d.small, name)
		}
	})
}

// Wipe deletes all files.
func (d *Disk) Wipe() { d.change(func() { clear(d.files); clear(d.small) }) }

// Truncate shortens a file to a multiple of SectorSize.
func (d *Disk) Truncate(name string, size int64) {
	d.change(func() {
		n := d.files[name]
		n.write(nil, size, n.size-size)
		n.size = size
		n.sync()
	})
}

// Corrupt overwrites part of a file without any error.
func (d *Disk) Corrupt(name string, p []byte, off int64) {
	d.change(func() {
		d.files[name].write(p, off, int64(len(p)))
		d.files[name].sync()
	})
}

// Size returns the size of a file, or 0 if it does not exist.
func (d *Disk) Size(name string) int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := d.files[name]; n != nil {
		return n.size
	}
	return 0
}

var hole [SectorSize]byte

// Sector returns the two versions of a sector that a power loss could leave. The caller must not
// modify them.
func (d *Disk) Sector(name string, off int64) (durable, cached []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.files[name]
	if n == nil {
		return hole[:], hole[:]
	}
	return content(n.durable[off/SectorSize]), content(n.sector(off / SectorSize))
}

func content(s sector) []byte {
	if s == nil {
		return hole[:]
	}
	return s[:]
}

// Durable returns the synced sectors of a file that are not all zeros, by offset.
func (d *Disk) Durable(name string) map[int64][]byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	out := map[int64][]byte{}
	if n := d.files[name]; n != nil {
		for index, s := range n.durable {
			if *s != hole {
				out[index*SectorSize] = s[:]
			}
		}
	}
	return out
}

// Mount returns the disk as one process sees it, until Crash or PowerOff.
func (d *Disk) Mount() mirror.Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	return mount{d, d.process}
}

type mount struct {
	disk    *Disk
	process int
}

// do waits for the given tenths of the latency, and then calls op with the mutex held.
func (m mount) do(tenths int, op func(d *Disk) error) error {
	d := m.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if delay := d.latency * time.Duration(tenths) / 10; delay > 0 && d.process == m.process {
		d.mu.Unlock()
		time.Sleep(delay)
		d.mu.Lock()
	}
	for d.hung && d.process == m.process {
		d.resumed.Wait()
	}
	if d.process != m.process {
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
	return m.do(10, func(d *Disk) error {
		if d.full && d.small[name] == nil {
			return syscall.ENOSPC
		}
		d.small[name] = bytes.Clone(data)
		return nil
	})
}

func (m mount) Open(name string) (mirror.File, error) {
	f := &file{mount: m, name: name}
	return f, m.do(10, func(d *Disk) error {
		if d.files[name] == nil {
			d.files[name] = &inode{durable: map[int64]sector{}, pending: map[int64]sector{}}
		}
		f.inode = d.files[name]
		f.size = d.files[name].size
		f.inode.sync()
		return nil
	})
}

// A file's fields are guarded by the disk's mutex.
type file struct {
	mount
	name   string
	inode  *inode
	size   int64 // as of Open or Reserve
	closed bool
}

func (f *file) intact() bool { return f.disk.files[f.name] == f.inode && f.inode.size >= f.size }

// modify is like do, but fails if the file is closed or damaged.
func (f *file) modify(tenths int, op func(d *Disk) error) error {
	return f.do(tenths, func(d *Disk) error {
		switch {
		case f.closed:
			return fs.ErrClosed
		case !f.intact():
			return errDamaged
		}
		return op(d)
	})
}

func (f *file) ReadAt(p []byte, off int64) (n int, err error) {
	err = f.do(1, func(*Disk) error {
		for ; n < len(p) && off < f.inode.size; off = (off/SectorSize + 1) * SectorSize {
			data := content(f.inode.sector(off / SectorSize))[off%SectorSize:]
			n += copy(p[n:], data[:min(int64(len(data)), f.inode.size-off)])
		}
		if n < len(p) {
			return io.EOF
		}
		return nil
	})
	return n, err
}

func (f *file) WriteAt(p []byte, off int64) (n int, err error) {
	err = f.modify(1, func(*Disk) error {
		f.inode.write(p, off, int64(len(p)))
		n = len(p)
		f.inode.size = max(f.inode.size, off+int64(len(p)))
		return nil
	})
	return n, err
}

func (f *file) Zero(off, n int64) error {
	return f.modify(1, func(*Disk) error {
		f.inode.write(nil, off, n)
		return nil
	})
}

func (f *file) Sync() error {
	return f.modify(10, func(d *Disk) error {
		if d.failSync && len(f.inode.pending) > 0 {
			d.failSync = false
			d.lose(f.inode)
			return syscall.EIO
		}
		f.inode.sync()
		return nil
	})
}

func (f *file) Reserve(size int64) error {
	return f.modify(1, func(d *Disk) error {
		if d.full && size > f.inode.size {
			return syscall.ENOSPC
		}
		f.inode.size = max(f.inode.size, size)
		f.size = max(f.size, size)
		return nil
	})
}

func (f *file) Size() int64 {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	return f.size
}

func (f *file) NextData(off int64) int64 {
	f.disk.mu.Lock()
	defer f.disk.mu.Unlock()
	if !f.intact() {
		return off
	}
	next := max(off, f.size)
	for index := off / SectorSize; index < off/SectorSize+4; index++ { // the common case
		if f.inode.sector(index) != nil {
			return max(off, index*SectorSize)
		}
	}
	for _, sectors := range []map[int64]sector{f.inode.durable, f.inode.pending} {
		for index := range sectors {
			if at := index * SectorSize; at > off && at < next && f.inode.sector(index) != nil {
				next = at
			}
		}
	}
	return next
}

func (f *file) Close() error {
	f.disk.change(func() { f.closed = true })
	return nil
}
