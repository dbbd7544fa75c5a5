package mirror

import (
	"slices"
	"time"
)

// checkpointInterval is how long a region stays dirty after its last write, at least. A shorter
// interval costs more syncs of the bitmap. A longer one leaves more to compare after a crash.
const checkpointInterval = 15 * time.Second

// takeCheckpoints clears the bitmaps periodically, and starts the repairs and the scrubs that are due,
// until the role ends.
func (p *primary) takeCheckpoints() {
	ticker := time.NewTicker(checkpointInterval)
	defer ticker.Stop()
	started := time.Now()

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
			p.retryRepairs()
			p.wakeScrubs()
			if time.Since(started) >= minScrubDelay {
				p.startLocalScrub()
			}
		}

		p.checkpoint()
	}
}

// probeMirrors reveals a mirror whose disk has failed or whose image was deleted while the volume
// is idle.
func (p *primary) probeMirrors() {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, peer := range p.peers {
		if peer.hasSynced() {
			peer.stream.probe()
		}
	}
}

// syncedStreams returns the streams of all members, or false if one is not synced. The caller holds
// mu.
func (p *primary) syncedStreams() ([]*stream, bool) {
	var streams []*stream
	for _, peer := range p.peers {
		if !peer.hasSynced() {
			return nil, false
		}
		streams = append(streams, peer.stream)
	}
	return streams, true
}

// checkpoint clears the bits of the regions that are durable on all members and have not been
// written recently. While a member is absent, the bitmaps keep what that member has missed.
func (p *primary) checkpoint() {
	img := p.image

	img.writing.Lock()
	recent := p.recent
	size := img.size()
	p.recent = nil
	nothingToClear := img.dirty.isSubsetOf(recent)
	img.writing.Unlock()

	p.mu.Lock()
	streams, allSynced := p.syncedStreams()
	formatted := p.record.Formatted
	p.mu.Unlock()

	if nothingToClear || !allSynced {
		return
	}
	// A Blank copy may lead an unformatted volume, and its number must not be behind.
	if !formatted {
		return
	}

	// The first step clears nothing. A disk that is restored to a state without the cleared writes
	// is therefore two steps behind.
	advanced := p.advanceCheckpoint(streams, nil)
	if advanced {
		p.advanceCheckpoint(streams, recent.grown(size))
	}
}

// advanceCheckpoint increases the checkpoint number of all members, and clears the bits that keep
// lacks. A nil keep clears none. It returns false unless the streams are still those of all
// members.
func (p *primary) advanceCheckpoint(streams []*stream, keep bitmap) bool {
	p.mu.Lock()
	p.written++ // forces a flush, whose reply shows that the previous step has arrived
	p.mu.Unlock()

	stillConnected := func(peer *peer) bool { return slices.Contains(streams, peer.stream) }
	if err := p.flush(stillConnected); err != nil {
		return false
	}

	p.mu.Lock()
	current, allSynced := p.syncedStreams()
	p.mu.Unlock()
	if !allSynced || !slices.Equal(streams, current) {
		return false
	}

	if err := p.image.saveMeta(func(next *Meta) { next.Checkpoint++ }); err != nil {
		return false
	}

	p.image.writing.Lock()
	defer p.image.writing.Unlock()

	// The flush may not have covered the writes since the checkpoint started.
	keep = keep.union(p.recent)
	if err := p.image.settle(keep); err != nil {
		return false
	}

	p.sendCheckpoint()
	return true
}

// sendCheckpoint sends the checkpoint number and the bitmap to each mirror that is synced. That
// includes a mirror that has reconnected meanwhile, which may have received the previous number.
// The caller holds image.writing.
func (p *primary) sendCheckpoint() {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, peer := range slices.Clone(p.peers) { // send releases mu
		if peer.hasSynced() {
			s := peer.stream
			s.send(settleFrame(p.image.checkpoint(), stageSynced, s.dirtyOnPrimary()))
		}
	}
}
