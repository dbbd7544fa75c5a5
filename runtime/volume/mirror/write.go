package mirror

import (
	"context"
	"slices"
	"time"
)

// maxUnflushed limits the data that is written without a flush. It bounds the time that a mirror
// needs for one flush, and the dirty pages on each node.
const maxUnflushed = 32 << 20

// write applies a change to the image and to all streams, in the same order. It reports whether
// maxUnflushed is exceeded. After errFull, nothing has changed.
func (p *primary) write(chg change) (flushDue bool, err error) {
	p.image.writing.Lock()
	defer p.image.writing.Unlock()

	if p.served.overwritesStale(chg) {
		p.cancel(errDamageServed)
	}
	if err := context.Cause(p.ctx); err != nil {
		return false, err
	}
	if err := p.image.allocate(chg); err != nil {
		return false, err
	}

	p.markRecent(chg)
	p.sendToMirrors(chg)
	if err := p.image.write(chg); err != nil {
		return false, err
	}

	p.mu.Lock()
	p.written++
	p.writtenBytes += uint64(len(chg.data))
	p.mu.Unlock()

	p.unflushed += int64(len(chg.data))
	if p.unflushed < maxUnflushed {
		return false, nil
	}
	p.unflushed = 0
	return true, nil
}

// markRecent keeps the regions of a change dirty at the next checkpoint. The caller holds
// image.writing.
func (p *primary) markRecent(chg change) {
	p.recent = p.recent.grown(chg.off + chg.n)

	first, last := span(chg.off, chg.n)
	for region := first; region <= last; region++ {
		p.recent.set(region)
	}
}

// sendToMirrors queues a change on every stream. The caller holds image.writing.
func (p *primary) sendToMirrors(chg change) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for _, peer := range slices.Clone(p.peers) { // send releases mu
		if s := peer.stream; s != nil {
			s.touch(chg)
			start := time.Now()
			s.send(chg.frame())
			peer.status.Delay += time.Since(start)
		}
	}
}

// flush waits until all completed writes are durable on this node, and on each mirror for as long
// as waitFor returns true for it. waitFor is called with mu held. Concurrent flushes share their
// syncs. flush fails only if the role ends.
func (p *primary) flush(waitFor func(*peer) bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	target := p.written
	p.requestFlushes(waitFor)

	for p.ctx.Err() == nil {
		durableHere := p.synced >= target
		if durableHere && p.durableOnMirrors(target, waitFor) {
			return nil
		}

		if !durableHere && !p.syncing {
			p.syncImage()
		} else {
			p.awaitFlush(target)
		}
	}
	return context.Cause(p.ctx)
}

// requestFlushes asks each mirror to flush all completed writes. It sends one request itself, so that
// this mirror's sync overlaps with the local one. The caller holds mu, which is released meanwhile.
func (p *primary) requestFlushes(waitFor func(*peer) bool) {
	var direct *stream
	for _, peer := range p.peers {
		switch {
		case peer.stream == nil:
		case direct == nil && peer.hasSynced() && waitFor(peer):
			direct = peer.stream
		default:
			peer.stream.requestFlush()
		}
	}
	if direct == nil {
		return
	}

	start := time.Now()
	direct.pushFlush()
	direct.sendNow()
	direct.peer.status.Delay += time.Since(start)
}

// durableOnMirrors reports whether each mirror that waitFor selects has flushed the writes up to
// the sequence number target. The caller holds mu.
func (p *primary) durableOnMirrors(target uint64, waitFor func(*peer) bool) bool {
	for _, peer := range p.peers {
		if peer.flushed < target && waitFor(peer) {
			return false
		}
	}
	return true
}

// syncImage syncs the local image. The caller holds mu, which is released meanwhile. An error ends
// the role.
func (p *primary) syncImage() {
	written := p.written // the sync may miss writes that complete after it has started
	p.syncing = true

	p.mu.Unlock()
	err := p.image.sync()
	p.mu.Lock()

	p.syncing = false
	if err == nil {
		p.synced = written
	}
	p.progress.Broadcast()
}
