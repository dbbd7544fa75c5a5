package consensustest

import (
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

var (
	// ErrDead is returned to a process that has been killed. Its writes do not reach the disk.
	ErrDead = errors.New("this process is dead")
	// ErrOpen is returned when a second process opens the stores.
	ErrOpen = errors.New("another process has these stores open")
	// ErrClosed is returned by closed stores.
	ErrClosed = errors.New("stores are closed")
)

// page is the unit of atomic writes, in bytes.
const page = 512

// Disk is the simulated disk of one host. It outlives the processes that open it, one at a time.
type Disk struct {
	mu         sync.Mutex
	random     *rand.Rand
	names      map[string]*file // the files as a process sees them
	durable    map[string]*file // the files whose names are durable
	dirOps     []func(map[string]*file)
	generation int                      // identifies the current process; dead ones have lower numbers
	dead       map[int]map[string]*file // each dead process's view of the files, by generation
	open       bool
	lost       int // bytes lost in the last power loss

	baseDelay time.Duration // sync latency of a healthy disk
	delay     time.Duration // current sync latency
	writeErr  error         // if not nil, returned by every write
	hold      chan struct{} // if not nil, syncs block until it is closed
	skipSync  bool
	released  chan struct{} // closed when the current process ends
}

// file is an append-only file.
type file struct {
	data    []byte
	durable int // number of bytes that survive a power loss
}

// NewDisk returns an empty disk. The seed determines how writes are torn.
func NewDisk(seed uint64) *Disk {
	return &Disk{
		random: rand.New(rand.NewPCG(seed, 0xd15c)),
		names:  map[string]*file{}, durable: map[string]*file{}, dead: map[int]map[string]*file{}, released: make(chan struct{}),
	}
}

// SetLatency sets the sync latency of the healthy disk. The default is zero.
func (d *Disk) SetLatency(latency time.Duration) {
	d.fault(func() {
		d.baseDelay = latency
		d.delay = latency
	})
}

// Slow makes each sync take delay.
func (d *Disk) Slow(delay time.Duration) { d.fault(func() { d.delay = delay }) }

// Hang makes syncs block until Heal is called or their process ends.
func (d *Disk) Hang() {
	d.fault(func() {
		if d.hold == nil {
			d.hold = make(chan struct{})
		}
	})
}

// Hangs reports whether syncs are blocked by Hang.
func (d *Disk) Hangs() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.hold != nil
}

// Full makes writes fail with ENOSPC.
func (d *Disk) Full() { d.fault(func() { d.writeErr = syscall.ENOSPC }) }

// ReadOnly makes writes fail with EROFS, like a file system that was remounted after an error.
func (d *Disk) ReadOnly() { d.fault(func() { d.writeErr = syscall.EROFS }) }

// SkipSyncs turns syncs into no-ops. It plants a bug that tests should detect.
func (d *Disk) SkipSyncs() { d.fault(func() { d.skipSync = true }) }

// Heal undoes Slow, Hang, Full and ReadOnly.
func (d *Disk) Heal() {
	d.fault(func() {
		d.delay = d.baseDelay
		d.writeErr = nil
		if d.hold != nil {
			close(d.hold)
			d.hold = nil
		}
	})
}

func (d *Disk) fault(apply func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	apply()
}

// WriteError returns the error with which writes currently fail, or nil.
func (d *Disk) WriteError() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.writeErr
}

// Kill ends the process that has the stores open. Its writes are kept, as the kernel would keep
// them.
func (d *Disk) Kill() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.endProcess()
}

// endProcess ends the current process. Its remaining goroutines keep their view of the files,
// because raft retries forever if a snapshot disappears.
func (d *Disk) endProcess() {
	d.dead[d.generation] = maps.Clone(d.names)
	d.generation++
	d.open = false
	close(d.released)
	d.released = make(chan struct{})
}

// PowerLoss ends the process and drops or tears all unsynced data.
func (d *Disk) PowerLoss() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.endProcess()
	d.lost = 0
	for _, op := range d.dirOps[:d.random.IntN(len(d.dirOps)+1)] {
		op(d.durable)
	}
	d.dirOps = nil
	d.names = map[string]*file{}
	for _, name := range slices.Sorted(maps.Keys(d.durable)) {
		d.names[name] = d.tear(d.durable[name])
	}
	d.durable = maps.Clone(d.names)
}

// tear returns what survives of f in a power loss. All synced data survives. Of the unsynced data,
// none, all or a prefix survives, and some of its pages may be zeros or garbage. tear does not
// modify f, because the dead process may still read it.
func (d *Disk) tear(f *file) *file {
	end := len(f.data)
	damaged := false
	switch d.random.IntN(4) {
	case 0:
		end = f.durable
	case 1:
	case 2:
		damaged = true
	default:
		damaged = true
		end = f.durable + d.random.IntN(len(f.data)-f.durable+1)
	}
	data := slices.Clone(f.data[:end])
	d.lost += len(f.data) - end
	for at := f.durable; damaged && at < end; at += page {
		piece := data[at:min(at+page, end)]
		switch d.random.IntN(4) {
		case 0:
			clear(piece)
			d.lost += len(piece)
		case 1:
			for i := range piece {
				piece[i] = byte(d.random.Uint32())
			}
			d.lost += len(piece)
		}
	}
	return &file{data: data, durable: len(data)}
}

// Lost returns the number of bytes that the last power loss dropped or corrupted.
func (d *Disk) Lost() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.lost
}

// Clone returns a fully synced, unopened copy of the disk, like a backup image that is restored
// later.
func (d *Disk) Clone(seed uint64) *Disk {
	d.mu.Lock()
	defer d.mu.Unlock()
	c := NewDisk(seed)
	for name, f := range d.names {
		c.names[name] = &file{data: slices.Clone(f.data), durable: len(f.data)}
	}
	c.durable = maps.Clone(c.names)
	return c
}

// process is a process that has the stores open. Its methods model system calls.
type process struct {
	disk       *Disk
	generation int
}

// startProcess gives the caller exclusive use of the disk.
func (d *Disk) startProcess() (*process, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.open {
		return nil, ErrOpen
	}
	d.open = true
	return &process{disk: d, generation: d.generation}, nil
}

// checkWritable returns an error if p cannot write. The caller must hold the disk's lock.
func (p *process) checkWritable() error {
	if p.disk.generation != p.generation {
		return ErrDead
	}
	return p.disk.writeErr
}

// end releases the disk for another process.
func (p *process) end() {
	p.disk.mu.Lock()
	defer p.disk.mu.Unlock()
	if p.disk.generation == p.generation {
		p.disk.endProcess()
	}
}

// files returns this process's view of the files.
func (p *process) files() map[string]*file {
	if p.disk.generation != p.generation {
		return p.disk.dead[p.generation]
	}
	return p.disk.names
}

// add appends to a file, creating it if necessary, and returns its previous size.
func (p *process) add(name string, data []byte) (before int, err error) {
	d := p.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := p.checkWritable(); err != nil {
		return 0, err
	}
	f := d.names[name]
	if f == nil {
		f = &file{}
		d.names[name] = f
		d.dirOps = append(d.dirOps, func(dir map[string]*file) { dir[name] = f })
	}
	before = len(f.data)
	f.data = append(f.data, data...)
	return before, nil
}

// read returns the contents of a file, or false if it does not exist.
func (p *process) read(name string) ([]byte, bool) {
	d := p.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	f := p.files()[name]
	if f == nil {
		return nil, false
	}
	return slices.Clone(f.data), true
}

// truncate durably shortens a file.
func (p *process) truncate(name string, size int) error {
	d := p.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := p.checkWritable(); err != nil {
		return err
	}
	d.shorten(name, size)
	return nil
}

// drop discards data whose sync failed. It works on a failing disk, because the data was only in
// the page cache.
func (p *process) drop(name string, size int) {
	p.disk.mu.Lock()
	defer p.disk.mu.Unlock()
	if p.disk.generation == p.generation {
		p.disk.shorten(name, size)
	}
}

func (d *Disk) shorten(name string, size int) {
	if f := d.names[name]; f != nil && len(f.data) > size {
		f.data = f.data[:size:size]
		f.durable = min(f.durable, size)
	}
}

// list returns the sorted names that start with prefix.
func (p *process) list(prefix string) []string {
	p.disk.mu.Lock()
	defer p.disk.mu.Unlock()
	var names []string
	for name := range p.files() {
		if strings.HasPrefix(name, prefix) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// rename atomically moves all files from one prefix to another, like renaming a directory. If to is
// empty, it deletes them.
func (p *process) rename(from, to string) error {
	d := p.disk
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := p.checkWritable(); err != nil {
		return err
	}
	op := func(dir map[string]*file) {
		for _, name := range slices.Sorted(maps.Keys(dir)) {
			if rest, ok := strings.CutPrefix(name, from); ok {
				f := dir[name]
				if to != "" {
					dir[to+rest] = f
				}
				delete(dir, name)
			}
		}
	}
	op(d.names)
	d.dirOps = append(d.dirOps, op)
	return nil
}

// sync makes the file's current contents and its name durable. An empty name syncs only the
// directory.
func (p *process) sync(name string) error {
	d := p.disk
	d.mu.Lock()
	if err := p.checkWritable(); err != nil {
		d.mu.Unlock()
		return err
	}
	f := d.names[name]
	size := 0
	ops := len(d.dirOps)
	if f != nil {
		size = len(f.data)
	}
	delay := d.delay
	hold := d.hold
	released := d.released
	skipSync := d.skipSync
	d.mu.Unlock()
	if skipSync {
		return nil
	}
	wait(delay, hold, released)
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.generation != p.generation {
		return ErrDead
	}
	if f != nil {
		f.durable = max(f.durable, min(size, len(f.data)))
	}
	// A journaling file system commits directory operations in order.
	p.commit(ops)
	return nil
}

// commit makes the oldest upTo directory operations durable. A concurrent sync may already have
// committed some of them.
func (p *process) commit(upTo int) {
	d := p.disk
	upTo = min(upTo, len(d.dirOps))
	for _, op := range d.dirOps[:upTo] {
		op(d.durable)
	}
	d.dirOps = slices.Delete(d.dirOps, 0, upTo)
}

func wait(delay time.Duration, hold, released <-chan struct{}) {
	if delay > 0 {
		timer := time.NewTimer(delay)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-released:
		}
	}
	if hold != nil {
		select {
		case <-hold:
		case <-released:
		}
	}
}
