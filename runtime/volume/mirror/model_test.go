package mirror_test

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

const writers = 2

// A version is a value that was written to a sector, or read from it.
type version struct {
	epoch, sequence uint64
	value           uint64 // 0 for zeros
}

func (v version) compare(other version) int {
	return cmp.Or(cmp.Compare(v.epoch, other.epoch), cmp.Compare(v.sequence, other.sequence))
}

// A history holds the values that a sector may have: the last flushed one, and later ones.
type history struct {
	flushed version
	later   []version
}

func (h *history) allows(value uint64) bool {
	return value == h.flushed.value || slices.ContainsFunc(h.later, func(v version) bool { return v.value == value })
}

// A pod is the user of the device in one epoch.
type pod struct {
	node     *node
	process  *process
	attached bool
	lease    time.Duration
	// known has the latest completed write or read of each sector.
	known map[int64]version
	// writing has the values of the writes to each sector that have not completed.
	writing  map[int64][]uint64
	openCuts map[string]cut // by snapshot ID
}

// A model says what the volume may contain, and who may use it. The cluster's mutex guards it.
type model struct {
	sequence uint64
	sectors  map[int64]*history // by offset
	pods     map[uint64]*pod    // by epoch
	released map[*node]uint64   // the last epoch whose Pods a move has stopped
	// newest is the latest epoch with a device, and newestSince the sequence number at its start.
	newest, newestSince uint64

	cuts    map[string]cut // by snapshot ID
	revert  *revert        // nil unless one is pending; it is replaced, never modified
	reverts int            // completed

	flushes      int
	longestFlush time.Duration
}

func (m *model) init() {
	m.sectors = map[int64]*history{}
	m.pods = map[uint64]*pod{}
	m.released = map[*node]uint64{}
	m.cuts = map[string]cut{}
}

func (m *model) all() []int64 { return slices.Collect(maps.Keys(m.sectors)) }

func (m *model) pod(n *node, p *process, epoch uint64) *pod {
	if m.pods[epoch] == nil {
		m.pods[epoch] = &pod{
			node:     n,
			process:  p,
			known:    map[int64]version{},
			writing:  map[int64][]uint64{},
			openCuts: map[string]cut{},
		}
	}
	return m.pods[epoch]
}

func (m *model) sector(off int64) *history {
	if m.sectors[off] == nil {
		m.sectors[off] = &history{}
	}
	return m.sectors[off]
}

// add allows another value for a sector.
func (m *model) add(off int64, epoch, value uint64) version {
	m.sequence++
	v := version{epoch, m.sequence, value}
	h := m.sector(off)
	if v.compare(h.flushed) > 0 {
		h.later = append(h.later, v)
	}
	return v
}

// running returns the epochs whose Pods may be running. The caller holds the mutex.
func (c *cluster) running() (epochs []uint64) {
	for epoch, p := range c.model.pods {
		if p.attached && p.lease > c.now() && p.node.process == p.process && epoch > c.model.released[p.node] {
			epochs = append(epochs, epoch)
		}
	}
	return epochs
}

func (c *cluster) checkOneWriter() {
	if epochs := c.running(); len(epochs) > 1 {
		c.t.Errorf("violation: at %v, epochs %v each have a device and a lease", c.now(), epochs)
	}
}

func (c *cluster) setLease(n *node, p *process, epoch uint64, until time.Duration) {
	c.locked(func() {
		c.model.pod(n, p, epoch).lease = until
		c.checkOneWriter()
	})
}

// hasData reports whether a member's disk claims to hold the volume. The caller holds the mutex.
func (c *cluster) hasData(m mirrorstate.Member) bool {
	n := c.node(m.Node)
	meta, _ := mirror.ReadMeta(n.disk.Mount())
	return meta.Image == m.Image && !meta.Blank && !meta.Restored && n.disk.Size(mirror.ImageFile) >= meta.Size && !n.restored
}

// checkCopies checks that each copy that the leader may promote would have the flushed values after
// a power loss. The caller holds the mutex.
func (c *cluster) checkCopies(sectors []int64) {
	for _, m := range c.leader.record.Members {
		if !m.InSync {
			continue
		}
		for _, off := range sectors {
			// A Blank copy may become complete at any time, so it is examined before the second read.
			if c.holds(m, off) {
				continue
			}
			if c.hasData(m) && !c.holds(m, off) && c.hasData(m) {
				c.t.Errorf("violation: at %v, %s is in sync but lacks the flushed %+v at offset %d", c.now(), m.Node, c.model.sectors[off].flushed, off)
			}
			break
		}
	}
}

func (c *cluster) holds(m mirrorstate.Member, off int64) bool {
	durable, cached := c.node(m.Node).disk.Sector(mirror.ImageFile, off)
	h := c.model.sectors[off]
	return h.allows(binary.BigEndian.Uint64(durable)) && h.allows(binary.BigEndian.Uint64(cached))
}

// checkAllocations checks that no thin copy has reserved space, or has written without allocating it.
// Such a write could find the disk full after it was accepted.
func (c *cluster) checkAllocations() {
	for _, n := range c.nodes {
		if counts := n.disk.Counts(); c.thin && counts.Reservations+counts.UnallocatedWrites > 0 {
			c.t.Errorf("violation: the thin copy on %s has the counts %+v", n.name, counts)
		}
	}
}

func fill(value uint64, size int) []byte {
	return bytes.Repeat(binary.BigEndian.AppendUint64(nil, value), size/8)
}

// attach formats the device if necessary, and runs the writers. They ignore the lease, because the
// data must be safe without it.
func (c *cluster) attach(ctx context.Context, n *node, p *process, d *mirror.Device) {
	for !p.copy.Status().Record.Formatted {
		if d.Flush() != nil {
			return
		}

		d.SetFormatted()
		if !sleep(ctx, 20*time.Millisecond) {
			return
		}
	}
	if ended(d) {
		return
	}
	w := writer{cluster: c, device: d, epoch: d.Epoch()}
	c.locked(func() {
		c.tracef("%s attaches epoch %d", n.name, w.epoch)
		w.pod = c.model.pod(n, p, w.epoch)
		w.pod.attached = true
		c.checkOneWriter()
		if w.epoch > c.model.newest {
			c.model.newest = w.epoch
			c.model.newestSince = c.model.sequence
		}
	})
	if !w.awaitRevert(ctx) || w.readAll() != nil {
		return
	}
	// This flush adds no write, but what was read must survive from now on.
	if w.flush() == nil {
		for id := range writers {
			c.tasks.Go(func() { w.run(ctx, id) })
		}
	}
}

func ended(d *mirror.Device) bool {
	select {
	case <-d.Done():
		return true
	default:
		return false
	}
}

type writer struct {
	*cluster
	device *mirror.Device
	epoch  uint64
	pod    *pod
}

// run uses a few sectors at the end of each region, which no other writer of the epoch uses. The
// busy region changes over time, so that checkpoints have bits to clear.
func (w writer) run(ctx context.Context, id int) {
	for {
		var pace time.Duration
		w.locked(func() { pace = w.pace })
		if !sleep(ctx, w.upTo(2*cmp.Or(pace, time.Second))) || ended(w.device) {
			return
		}
		w.whilePaused(ctx, w.pod.node)
		w.locked(func() { pace = w.pace })
		if pace == 0 {
			continue
		}
		regions := int(w.device.Size() / (4 * mib))
		region := int(w.now()/(7*time.Second)) % regions
		if w.intN(8) == 0 {
			region = w.intN(regions)
		}
		if w.verify {
			region = max(region, 1)
		}
		off := int64(region+1)*4*mib - int64(1+id+writers*w.intN(4))*sectorSize
		var err error
		switch n := w.intN(20); {
		case n < 10:
			err = w.write(off, n < 2)
		case n < 13:
			err = w.read(off)
		case n == 13 && w.snapshots && w.intN(3) == 0:
			w.cut() // it can fail for many reasons, which the scenarios check
		default:
			err = w.flush()
		}
		if err != nil && !ended(w.device) {
			w.t.Errorf("violation: I/O failed during epoch %d: %v", w.epoch, err)
		}
	}
}

func (w writer) write(off int64, zero bool) (err error) {
	var v version
	w.locked(func() {
		if !zero {
			v.value = w.model.sequence + 1
		}
		v = w.model.add(off, w.epoch, v.value)
		w.pod.startWrite(off, v.value)
	})
	if zero {
		err = w.device.Zero(off, sectorSize)
	} else {
		_, err = w.device.WriteAt(fill(v.value, sectorSize), off)
	}
	if err == nil {
		w.locked(func() {
			w.pod.known[off] = v
			delete(w.pod.writing, off)
		})
	}
	return err
}

// readAll reads each sector that any epoch has used.
func (w writer) readAll() error {
	var sectors []int64
	w.locked(func() { sectors = w.model.all() })

	for _, off := range sectors {
		if off >= w.device.Size() {
			continue
		}
		if err := w.read(off); err != nil {
			return err
		}
	}
	return nil
}

func (w writer) read(off int64) error {
	data := make([]byte, sectorSize)
	if _, err := w.device.ReadAt(data, off); err != nil {
		return err
	}
	value := binary.BigEndian.Uint64(data)
	w.mu.Lock()
	defer w.mu.Unlock()
	known, ok := w.pod.known[off]
	h := w.model.sector(off)
	if ok && value != known.value || h.flushed.epoch <= w.epoch && !h.allows(value) || !bytes.Equal(data, fill(value, sectorSize)) {
		w.t.Errorf("violation: epoch %d read %d at offset %d; it knew %+v, and the history is %+v", w.epoch, value, off, known, h)
	}
	if !ok {
		w.pod.known[off] = w.model.add(off, w.epoch, value)
	}
	return nil
}

func (w writer) flush() error {
	var covered map[int64]version
	w.locked(func() { covered = maps.Clone(w.pod.known) })
	start := time.Now()
	if err := w.device.Flush(); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	m := &w.model
	m.flushes++
	m.longestFlush = max(m.longestFlush, time.Since(start))
	var changed []int64
	for off, v := range covered {
		if w.epoch < m.newest && v.value > m.newestSince && v.value == v.sequence {
			w.t.Errorf("violation: epoch %d flushed a write that it made after epoch %d had started", w.epoch, m.newest)
		}
		if h := m.sector(off); v.compare(h.flushed) > 0 {
			h.flushed = v
			changed = append(changed, off)
			h.later = slices.DeleteFunc(h.later, func(other version) bool { return other.compare(v) <= 0 })
		}
	}
	w.checkCopies(changed)
	return nil
}
