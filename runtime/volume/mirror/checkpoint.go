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
			p.probeMirrors()
		}
		p.checkpoint()
	}
}

// probeMirrors reveals a mirror whose disk has failed or whose image was deleted while the volume is
// idle.
func (p *primary) probeMirrors() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, m := range p.peers {
		if m.hasSynced() {
			m.stream.probe()
		}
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
	due := !bytes.Equal(img.dirty.intersect(keep), img.dirty)
	img.writing.Unlock()
	p.mu.Lock()
	streams, ok := p.syncedStreams()
	// A Blank copy may lead an unformatted volume, and its number must not be behind.
	ok = ok && p.record.Formatted
	p.mu.Unlock()
	// The first step clears nothing. A disk that is restored to a state without the cleared writes
	// is therefore two steps behind.
	if due && ok && p.advance(streams, nil) {
		p.advance(streams, keep)
	}
}

// advance increases the checkpoint number of all members, and clears the bits that keep lacks. It
// returns false unless the streams are still those of all members.
func (p *primary) advance(streams []*stream, keep bitmap) bool {
	img := p.image
	p.mu.Lock()
	p.written++ // forces a flush, whose reply shows that the previous step has arrived
	p.mu.Unlock()
	if p.flush(func(m *peer) bool { return slices.Contains(streams, m.stream) }) != nil {
		return false
	}
	p.mu.Lock()
	current, ok := p.syncedStreams()
	p.mu.Unlock()
	if !ok || !slices.Equal(streams, current) || img.saveMeta(func(next *Meta) { next.Checkpoint++ }) != nil {
		return false
	}
	img.writing.Lock()
	defer img.writing.Unlock()
	if img.settle(keep.union(p.recent)) != nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	// A mirror that has reconnected meanwhile may have received the previous number.
	for _, m := range slices.Clone(p.peers) { // send releases the mutex
		s := m.stream
		if m.hasSynced() {
			s.send(frame{op: opSettle, a: img.meta.Load().Checkpoint, b: stageSynced, data: newBitmap(s.size).union(img.dirty)})
		}
	}
	return true
}
