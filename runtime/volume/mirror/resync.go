package mirror

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"time"
)

// A Limiter makes the resyncs and scrubs of a node take turns, one region at a time.
type Limiter chan struct{}

// NewLimiter returns a Limiter for all copies on a node.
func NewLimiter() Limiter { return make(Limiter, 1) }

const (
	// window is the number of bytes that a resync sends before it waits for the mirror. It keeps
	// the queues of a slow link short, so that heartbeats pass.
	window = 512 << 10
	// settleInterval is how often a resync records its progress on the mirror.
	settleInterval = 2 * time.Second
	scrubInterval  = 7 * 24 * time.Hour
)

// resync starts sending all writes to the mirror, and makes the regions equal that may differ.
func (s *stream) resync(h Hello, w welcome) error {
	m := s.peer
	img := s.peer.primary.image
	if n := len(newBitmap(s.size)); len(w.Dirty) < n || len(w.Allocated) < n {
		return fmt.Errorf("%w: the mirror's bitmaps are too short", errProtocol)
	}
	img.writing.Lock()
	todo := newBitmap(s.size).union(img.dirty).union(w.Dirty)
	m.mu.Lock()
	if m.size != s.size || m.record.Generation != h.Generation {
		s.close(errors.New("the volume has changed"))
	} else if s.ctx.Err() == nil {
		m.stream = s
		m.flushed = 0 // the mirror may have lost its disk since the last stream
	}
	m.mu.Unlock()
	img.writing.Unlock()

	todo = s.within(todo.intersect(img.allocated().union(w.Allocated)))
	total := int64(todo.count()) * regionSize
	m.change(func() {
		m.status.Problem = ""
		m.status.Total = total
		m.status.Remaining = total
	})
	m.copy.cfg.Changed()
	settled := time.Now()
	for region := range todo.all() {
		if _, err := s.compareInTurn(region, 4); err != nil {
			return err
		}
		todo.unset(region)
		m.mu.Lock()
		m.status.Remaining = max(0, m.status.Remaining-regionSize)
		m.mu.Unlock()
		if time.Since(settled) >= settleInterval {
			s.settle(stageResyncing, todo)
			settled = time.Now()
		}
	}
	s.settle(stageSynced, nil)
	m.copy.cfg.Changed()
	return context.Cause(s.ctx)
}

// within clears the bits beyond the end of the volume.
func (s *stream) within(b bitmap) bitmap {
	for region := regions(s.size); region < 8*len(b); region++ {
		b.unset(region)
	}
	return b[:len(newBitmap(s.size))]
}

// settle lets the mirror clear the regions that have been compared and are clean on the primary.
func (s *stream) settle(stage uint64, todo bitmap) {
	m := s.peer
	img := s.peer.primary.image
	img.writing.Lock()
	defer img.writing.Unlock()
	m.change(func() {
		s.send(frame{op: opSettle, a: img.meta.Load().Checkpoint, b: stage, data: newBitmap(s.size).union(img.dirty).union(todo)})
		if stage == stageSynced {
			s.synced = true
			m.status.Total = 0
			s.requestFlush()
		}
	})
}

// scrubPeriodically compares all data at every scrubInterval, until the stream ends.
func (s *stream) scrubPeriodically(sinceLast time.Duration) error {
	m := s.peer
	if sinceLast < 0 || sinceLast > 100*scrubInterval { // the mirror was blank, or its clock was wrong
		sinceLast = 0
	}
	for wait := max(time.Minute, scrubInterval-sinceLast); sleep(s.ctx, wait); wait = scrubInterval {
		for region := range regions(s.size) {
			differed, err := s.compareInTurn(region, 1)
			if err != nil {
				return err
			}
			if differed > 0 {
				m.copy.log.Warn("a scrub has repaired data on a mirror", "node", m.node, "offset", int64(region)*regionSize, "bytes", differed)
				m.change(func() { m.status.Repaired += differed })
				m.copy.cfg.Changed()
			}
		}
		s.settle(stageScrubbed, nil)
	}
	return context.Cause(s.ctx)
}

// compareInTurn is like compare, but yields to other work unless flushes are waiting for it. The
// ratio is that of working time to idle time.
func (s *stream) compareInTurn(region int, ratio time.Duration) (differed int64, err error) {
	m := s.peer
	m.mu.Lock()
	urgent := m.required() && !s.synced
	m.mu.Unlock()
	if urgent {
		return s.compare(region)
	}
	select {
	case m.copy.cfg.Limiter <- struct{}{}:
	case <-s.ctx.Done():
		return 0, context.Cause(s.ctx)
	}
	defer func() { <-m.copy.cfg.Limiter }()
	start := time.Now()
	differed, err = s.compare(region)
	sleep(s.ctx, time.Since(start)/ratio)
	return differed, err
}

// compare makes a region equal on both copies. It returns the size of the blocks that differed,
// without those that were being written.
func (s *stream) compare(region int) (differed int64, err error) {
	m := s.peer
	img := s.peer.primary.image
	// Writes that come later in the stream reach both copies, so they need no further care.
	img.writing.Lock()
	s.region = region
	s.touched = [blocksPerRegion]bool{}
	m.mu.Lock()
	s.enqueue(frame{op: opSum, a: uint64(region)})
	m.mu.Unlock()
	img.writing.Unlock()
	ours, err := img.sums(region, s.size)
	if err != nil {
		return 0, img.failOn(fmt.Errorf("read the image: %w", err))
	}
	f, err := s.reply()
	if err != nil {
		return 0, err
	}
	var theirs [blocksPerRegion]uint64
	if _, err := binary.Decode(f.data, binary.BigEndian, &theirs); err != nil {
		return 0, fmt.Errorf("%w: checksums: %w", errProtocol, err)
	}
	img.writing.Lock()
	touched := s.touched
	img.writing.Unlock()
	inFlight := int64(0)
	for block := 0; block < blocksPerRegion; {
		first := block
		for ; block < blocksPerRegion && block-first < chunkSize/blockSize && ours[block] != theirs[block]; block++ {
			if !touched[block] {
				differed += blockSize
			}
		}
		off := int64(region)*regionSize + int64(first)*blockSize
		n := min(int64(block-first)*blockSize, s.size-off)
		if n <= 0 {
			block++
			continue
		}
		if err := s.repair(off, n); err != nil {
			return 0, err
		}

		inFlight += n
		if inFlight >= window {
			m.change(func() { s.enqueue(frame{op: opPing}) })
			if _, err := s.reply(); err != nil {
				return 0, err
			}
			inFlight = 0
		}
	}
	return differed, nil
}

// repair sends the current content of a range.
func (s *stream) repair(off, n int64) error {
	m := s.peer
	img := s.peer.primary.image
	buf := chunkPool.Get().(*[chunkSize]byte)
	defer chunkPool.Put(buf)
	img.writing.Lock() // a concurrent write must not be overwritten with older data
	defer img.writing.Unlock()
	c := change{off: off, n: n}
	if img.data.NextData(off) < off+n {
		c.data = buf[:n]
		if err := img.read(c.data, off); err != nil {
			return err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	s.send(c.frame())
	m.status.Sent += int64(len(c.data))
	return context.Cause(s.ctx)
}

// touch notes a write for compare. The caller holds image.writing.
func (s *stream) touch(c change) {
	start := int64(s.region) * regionSize
	for off := max(c.off, start) / blockSize * blockSize; off < min(c.off+c.n, start+regionSize); off += blockSize {
		s.touched[(off-start)/blockSize] = true
	}
}
