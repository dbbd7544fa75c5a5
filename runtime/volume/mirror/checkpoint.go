package mirror

import (
	"bytes"
	"slices"
	"time"
)

// checkpointInterval is how long a region stays dirty after its last write, at least. A shorter
// interval costs more syncs of the bitmap. A longer one leaves more to compare after a crash.
const checkpointInterval = 15 * time.Second

// takeCheckpoints clears the bitmaps periodically, until the role ends.
func (p *primary) takeCheckpoints() {
	ticker := time.NewTicker(checkpointInterval)
	defer ticker.Stop()
	for {
		select {
		case <-p.ctx.Done():
			return
		case <-p.idle.C():
			p.image.writing.Lock()
			clear(p.recent)
			p.image.writing.Unlock()
		case <-ticker.C:
		}
		p.checkpoint()
	}
}

// syncedStreams returns the streams of all members, or false if one is not synced. The caller holds
// the mutex.
func (p *primary) syncedStreams() (streams []*stream, ok bool) {
	for _, m := range p.peers {
		if !m.hasSynced() {
			return nil, false
		}
		streams = append(streams, m.stream)
	}
	return streams, true
}

// checkpoint clears the bits of the regions that are durable on all members and have not been
// written recently. While a member is absent, the bitmaps keep what that member has missed.
func (p *primary) checkpoint() {
	img := p.image
	img.writing.Lock()
	keep := p.recent.grown(img.size())
	p.recent = nil
	p.mu.Lock()
	before, ok := p.syncedStreams()
	if ok = ok && !bytes.Equal(img.dirty.intersect(keep), img.dirty); ok {
		p.written++ // forces a flush, whose reply shows that the previous checkpoint has arrived
	}
	p.mu.Unlock()
	img.writing.Unlock()
	if !ok || p.flush(func(m *peer) bool { return slices.Contains(before, m.stream) }) != nil {
		return
	}

	img.writing.Lock()
	defer img.writing.Unlock()
	p.mu.Lock()
	after, ok := p.syncedStreams()
	p.mu.Unlock()
	if !ok || !slices.Equal(before, after) || p.ctx.Err() != nil {
		return
	}
	if img.save(func(next *Meta) { next.Checkpoint++ }) != nil || img.settle(keep.union(p.recent)) != nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, s := range after {
		s.send(frame{op: opSettle, a: img.meta.Load().Checkpoint, b: stageSynced, data: newBitmap(s.size).union(img.dirty)})
	}
}
