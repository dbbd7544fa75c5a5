// Package mirrortest provides a disk and a network in memory, with injectable faults, for tests of
// mirrored volumes. Both work in the virtual time of testing/synctest.
package mirrortest

import (
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/storage/headroom"
	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/undo"
)

// SectorSize is the unit in which writes survive a power loss.
const SectorSize = 4096

// A Disk holds sparse files. Unsynced sectors may or may not survive a power loss.
type Disk struct {
	mu      sync.Mutex // guards all fields, and those of the inodes and open files
	resumed *sync.Cond // wakes the I/O that waits while the disk hangs
	rand    *rand.Rand

	files   map[string]*inode
	small   map[string][]byte // written by WriteFile
	process int               // increases when the process that uses the disk stops

	// These fields are the injected faults.
	latency  time.Duration
	hung     bool
	full     bool
	capacity int64 // limits the total size of the files
	headroom int64 // further space, which only Allocate can take
	quota    bool  // allocations fail although there is free space
	failSync bool

	size   int64 // see SetSize
	counts Counts
}

// Counts has the numbers of some operations since the disk was created.
type Counts struct {
	Reservations int // calls of Reserve
	Allocations  int // calls of Allocate
	Measurements int // calls of Free
	Seeks        int // calls of NextData and NextHole
	Syncs        int
	BytesRead    int64
	// UnallocatedWrites is the number of writes to a sparse image that needed space.
	UnallocatedWrites int
}

// Counts returns the numbers of operations so far.
func (d *Disk) Counts() Counts {
	d.mu.Lock()
	defer d.mu.Unlock()

	return d.counts
}

// NewDisk returns an empty disk. The seed selects the sectors that survive.
func NewDisk(seed uint64) *Disk {
	d := &Disk{
		rand:  rand.New(rand.NewPCG(seed, 0)),
		files: map[string]*inode{},
		small: map[string][]byte{},

		capacity: math.MaxInt64,
	}
	d.resumed = sync.NewCond(&d.mu)
	return d
}

// change calls apply with the mutex held, and wakes the I/O that waits.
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

// SetFull makes all operations that need space fail or succeed. Removing files does not help.
func (d *Disk) SetFull(full bool) { d.change(func() { d.full = full }) }

// SetFree leaves room for files to grow by n bytes in total. Removing a file makes more. n may be
// negative.
func (d *Disk) SetFree(n int64) { d.change(func() { d.capacity = d.used() + n }) }

// SetHeadroom sets the difference between Spare and Free.
func (d *Disk) SetHeadroom(n int64) { d.change(func() { d.headroom = n }) }

// SetSize sets the size from which the margins are computed, which is 0 by default. Files can then
// grow beyond SetFree by headroom.Margin.
func (d *Disk) SetSize(size int64) { d.change(func() { d.size = size }) }

// SetOverQuota makes allocations fail or succeed, whatever Free reports.
func (d *Disk) SetOverQuota(over bool) { d.change(func() { d.quota = over }) }

// Allocated returns the disk space of a file, or 0 if it does not exist.
func (d *Disk) Allocated(name string) int64 {
	d.mu.Lock()
	defer d.mu.Unlock()

	if ino := d.files[name]; ino != nil {
		return ino.allocated()
	}
	return 0
}

// used returns the disk space of the files. The caller holds the mutex.
func (d *Disk) used() int64 {
	var total int64
	for _, ino := range d.files {
		total += ino.allocated()
	}
	return total
}

// free returns the number of bytes by which files can grow, which may be negative. The caller holds
// the mutex.
func (d *Disk) free() int64 {
	if d.full {
		return -1 << 50
	}
	return d.capacity - d.used()
}

// lacks reports whether files cannot grow by n bytes. The caller holds the mutex.
func (d *Disk) lacks(n int64) bool { return n > 0 && n-headroom.Margin(d.size) > d.free() }

// lacksSpare is like lacks, but counts the headroom.
func (d *Disk) lacksSpare(n int64) bool { return n > 0 && n-headroom.Margin(d.size) > d.spare() }

func (d *Disk) spare() int64 { return min(d.free(), math.MaxInt64-d.headroom) + d.headroom }

// FailSync makes the next sync that has data to write lose some of it. As on Linux, only that sync
// returns an error.
func (d *Disk) FailSync() { d.change(func() { d.failSync = true }) }

// CancelFailSync undoes a FailSync that has had no effect yet.
func (d *Disk) CancelFailSync() { d.change(func() { d.failSync = false }) }

// Crash makes all results of Mount fail from now on. Unsynced writes stay in the cache.
func (d *Disk) Crash() { d.change(func() { d.process++ }) }

// PowerOff is like Crash, but loses a random subset of the unsynced sectors.
func (d *Disk) PowerOff() {
	d.change(func() {
		d.process++

		// The order is fixed, so that a seed always loses the same sectors.
		for _, name := range slices.Sorted(maps.Keys(d.files)) {
			ino := d.files[name]

			// An undo file is appended to, and its new size can survive without the content.
			if strings.HasPrefix(name, undo.FilePrefix) && d.rand.IntN(2) == 0 {
				ino.durableSize = ino.size
			}

			d.lose(ino)
			ino.stale = nil
			ino.dropAllocations()
			ino.size = ino.durableSize
		}
	})
}

// lose persists a random half of the unsynced sectors of a file, and drops the others.
func (d *Disk) lose(ino *inode) {
	for _, index := range slices.Sorted(maps.Keys(ino.pending)) {
		survives := d.rand.IntN(2) == 0
		if survives && index*SectorSize < ino.durableSize {
			ino.persist(index)
		}
	}
	clear(ino.pending)
}

// Snapshot saves the durable state. The function that it returns rolls the disk back to it.
func (d *Disk) Snapshot() (restore func()) {
	d.mu.Lock()
	defer d.mu.Unlock()

	files := map[string]*inode{}
	small := maps.Clone(d.small)
	for name, ino := range d.files {
		files[name] = ino.cloneDurable()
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
func (d *Disk) Wipe() {
	d.change(func() {
		clear(d.files)
		clear(d.small)
	})
}

// Truncate shortens a file to a multiple of SectorSize.
func (d *Disk) Truncate(name string, size int64) {
	d.change(func() {
		ino := d.files[name]
		ino.zero(size, ino.size-size)
		ino.size = size
		ino.sync()
	})
}

// Corrupt overwrites part of a file without any error.
func (d *Disk) Corrupt(name string, p []byte, off int64) {
	d.change(func() {
		d.files[name].write(p, off, int64(len(p)))
		d.files[name].sync()
	})
}

// Rot is like Corrupt for one sector with data, but reads return the old content until the cache is
// dropped.
func (d *Disk) Rot(name string, p []byte, off int64) {
	d.change(func() {
		ino := d.files[name]
		old := ino.sector(off / SectorSize)
		ino.write(p, off, int64(len(p)))
		ino.sync()

		if ino.stale == nil {
			ino.stale = map[int64]sector{}
		}
		ino.stale[off/SectorSize] = old
	})
}

// Break makes the reads of a sector fail with EIO until it is written.
func (d *Disk) Break(name string, off int64) {
	d.change(func() {
		ino := d.files[name]
		if ino.unreadable == nil {
			ino.unreadable = map[int64]bool{}
		}
		ino.unreadable[off/SectorSize] = true
	})
}

// IsBroken reports whether a sector is still unreadable after Break.
func (d *Disk) IsBroken(name string, off int64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	ino := d.files[name]
	return ino != nil && ino.unreadable[off/SectorSize]
}

// Names returns the names of all files in order.
func (d *Disk) Names() []string {
	d.mu.Lock()
	defer d.mu.Unlock()

	names := slices.Collect(maps.Keys(d.files))
	names = slices.AppendSeq(names, maps.Keys(d.small))
	slices.Sort(names)
	return names
}

// Size returns the size of a file, or 0 if it does not exist.
func (d *Disk) Size(name string) int64 {
	d.mu.Lock()
	defer d.mu.Unlock()

	if ino := d.files[name]; ino != nil {
		return ino.size
	}
	return 0
}

// Sector returns the two versions of a sector that a power loss could leave. The caller must not
// modify them.
func (d *Disk) Sector(name string, off int64) (durable, cached []byte) {
	d.mu.Lock()
	defer d.mu.Unlock()

	ino := d.files[name]
	if ino == nil {
		return hole[:], hole[:]
	}

	index := off / SectorSize
	return content(ino.durable[index]), content(ino.sector(index))
}

// Durable returns the synced sectors of a file that are not all zeros, by offset.
func (d *Disk) Durable(name string) map[int64][]byte {
	d.mu.Lock()
	defer d.mu.Unlock()

	out := map[int64][]byte{}
	if ino := d.files[name]; ino != nil {
		for index, s := range ino.durable {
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

	return mount{disk: d, process: d.process}
}
