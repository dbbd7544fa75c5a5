package mirror

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/mirrorstate"
	"github.com/skein-dev/skein/internal/notify"
)

var (
	errDeposed    = errors.New("this node is no longer the volume's primary")
	errRolledBack = errors.New("a mirror has newer data than this copy; its disk was probably restored from a snapshot")
)

const (
	proposeTimeout = time.Second
	proposeRetry   = 50 * time.Millisecond
)

// A primary is the role of the copy that serves the device, during one epoch.
type primary struct {
	copy   *Copy
	image  *image
	self   string // image ID
	term   string
	ctx    context.Context
	cancel context.CancelCauseFunc
	tasks  sync.WaitGroup
	done   chan struct{} // closed when the role has ended
	wake   notify.Signal // wakes steer
	idle   notify.Signal // requests a checkpoint that includes the newest writes

	// These fields are guarded by image.writing.
	recent    bitmap // regions that were written since the last checkpoint started
	unflushed int64  // bytes written since the last flush that maxUnflushed caused

	mu       sync.Mutex
	progress *sync.Cond // signals any change that a flush or a write may wait for
	record   mirrorstate.Record
	epoch    uint64 // 0 until the term is recorded
	peers    []*peer
	size     int64 // of the device; all streams were opened with this size
	ready    bool
	// written counts the completed writes, and synced those that are durable on this node.
	written, synced uint64
	syncing         bool
	formatted       bool // the user of the device has formatted it
	proposing       bool
	flushes         uint64
	flushTime       time.Duration
}

func startPrimary(ctx context.Context, c *Copy, img *image, record mirrorstate.Record) *primary {
	p := &primary{
		copy: c, image: img, self: record.Primary, term: rand.Text(), record: record, size: img.size(),
		done: make(chan struct{}), wake: notify.New(), idle: notify.New(),
		written: 1, // the first flush waits for the mirrors although nothing has been written
	}
	p.ctx, p.cancel = context.WithCancelCause(ctx)
	p.progress = sync.NewCond(&p.mu)
	context.AfterFunc(p.ctx, func() { p.change(func() {}) })
	go p.run()
	return p
}

// change calls apply with mu held, and wakes everything that waits for a change.
func (p *primary) change(apply func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	apply()
	p.progress.Broadcast()
	p.wake.Notify()
}

// continuesIn reports whether a record leaves this role in place.
func (p *primary) continuesIn(r mirrorstate.Record) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ctx.Err() != nil || r.Primary != p.self {
		return false
	}
	if p.epoch == 0 {
		return r.Term == p.term || !r.Formatted || !p.image.meta.Load().Blank
	}
	return r.Epoch == p.epoch && r.Term == p.term
}

// update applies a record in which the role continues. The record is durable on this node.
func (p *primary) update(r mirrorstate.Record) {
	p.change(func() {
		reconnect := r.Generation != p.record.Generation || p.image.size() != p.size
		p.record = r
		p.size = p.image.size()
		if r.Term != p.term || p.ctx.Err() != nil {
			return
		}
		p.epoch = r.Epoch
		p.peers = slices.DeleteFunc(p.peers, func(m *peer) bool {
			gone := r.Member(m.image).Image == ""
			if gone {
				m.stop()
			}
			if m.stream != nil && (gone || reconnect) {
				m.stream.close(errors.New("the volume has changed"))
			}
			return gone
		})
		for _, member := range r.Members {
			if member.Image != p.self && !slices.ContainsFunc(p.peers, func(m *peer) bool { return m.image == member.Image }) {
				p.peers = append(p.peers, p.newPeer(member))
			}
		}
		for _, m := range p.peers {
			if inSync := r.Member(m.image).InSync; inSync != m.inSync {
				p.copy.log.Info("mirror changed its state", "node", m.node, "inSync", inSync)
				m.inSync = inSync
				m.joining = m.joining && !inSync
			}
		}
	})
}

func (p *primary) isReady() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.ready && p.ctx.Err() == nil
}

func (p *primary) describe(s *mirrorstate.Status) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ready && p.ctx.Err() == nil {
		s.Epoch = p.epoch
		s.Size = p.size
	}
	s.Flushes = p.flushes
	s.FlushTime = p.flushTime
	for _, m := range p.peers {
		s.Mirrors = append(s.Mirrors, m.status)
	}
}

func (p *primary) run() {
	defer p.copy.wake.Notify()
	defer close(p.done)
	epoch, notBefore := p.claim()
	if epoch != 0 {
		p.tasks.Go(func() { p.start(epoch, notBefore) })
		p.steer(epoch)
		if err := p.copy.cfg.Lease(epoch, 0); err != nil {
			p.copy.log.Warn("cannot end the lease early", "err", err)
		}
		p.copy.log.Info("stopped serving a mirrored volume", "epoch", epoch, "cause", context.Cause(p.ctx))
	}
	p.change(func() {}) // update starts no tasks after this
	p.tasks.Wait()
	p.image.writing.Lock() // waits for a write that is in progress
	p.recent = nil
	p.image.writing.Unlock()
	if errors.Is(context.Cause(p.ctx), errRolledBack) {
		_ = p.image.reset(p.self) // an error closes the image
	}
}

// claim starts a new epoch, which invalidates any proposal of an earlier primary that is still in
// flight. It returns 0 if the role ends first. Another node may have a lease until notBefore.
func (p *primary) claim() (epoch uint64, notBefore time.Duration) {
	// The claim removes the lost primary, which may have the only good copy if this one is damaged.
	if p.image.sync() != nil {
		return 0, 0
	}
	for p.ctx.Err() == nil {
		p.mu.Lock()
		epoch := p.epoch
		r := p.record
		p.mu.Unlock()
		if epoch != 0 {
			return epoch, notBefore
		}
		p.copy.mu.Lock()
		notBefore = max(notBefore, p.copy.grants.expiry(r))
		p.copy.mu.Unlock()
		p.propose(r, slices.DeleteFunc(r.InSync(), func(image string) bool { return image == r.Lost }), false)
	}
	return 0, 0
}

// propose sends a proposal. It returns when there is a newer record, or when it is time to retry.
func (p *primary) propose(base mirrorstate.Record, inSync []string, formatted bool) {
	ctx, cancel := context.WithTimeout(p.ctx, proposeTimeout)
	defer cancel()
	r, err := p.copy.cfg.Propose(ctx, mirrorstate.Proposal{
		Generation: base.Generation, Revision: base.Revision, Term: p.term, InSync: inSync, Formatted: formatted,
	})
	if err != nil || !r.After(base) {
		p.copy.log.Debug("cannot change the volume's record", "err", err)
		sleep(p.ctx, proposeRetry)
		return
	}
	p.copy.Update(r)
	p.await(func() bool { return p.record.After(base) })
}

// await waits until done, which is called with mu held, returns true. It returns false if the role
// ends first.
func (p *primary) await(done func() bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for p.ctx.Err() == nil && !done() {
		p.progress.Wait()
	}
	return p.ctx.Err() == nil
}

// start opens the device for I/O, and then takes checkpoints.
func (p *primary) start(epoch uint64, notBefore time.Duration) {
	if p.image.meta.Load().Blank && p.image.saveMeta(func(next *Meta) {
		next.Blank = false
		next.Scrubbed = time.Now()
	}) != nil {
		return
	}
	if !sleep(p.ctx, notBefore-p.copy.cfg.Now()) {
		return
	}
	// The copies may differ in writes that were never flushed. The file system must not build on
	// those before every mirror that is in sync has them.
	if p.flush((*peer).required) != nil {
		return
	}
	if p.image.meta.Load().Partial && p.image.saveMeta(func(next *Meta) { next.Partial = false }) != nil {
		return
	}
	p.change(func() { p.ready = true })
	p.copy.log.Info("serving a mirrored volume", "epoch", epoch)
	p.copy.cfg.Changed()
	p.takeCheckpoints()
}

// steer publishes the lease and keeps the set of in-sync copies true, until the role ends.
func (p *primary) steer(epoch uint64) {
	ticker := time.NewTicker(renewInterval / 2)
	defer ticker.Stop()
	published := time.Duration(-1)
	for {
		p.mu.Lock()
		base := p.record
		now := p.copy.cfg.Now()
		until := Forever
		inSync := []string{p.self}
		changed := p.formatted && !p.record.Formatted
		for _, m := range p.peers {
			include := m.review(now)
			if include {
				inSync = append(inSync, m.image)
			}
			// A record must decide an earlier proposal before flushes stop waiting for the mirror.
			changed = changed || include != m.inSync || !include && m.inDoubt()
			if m.required() {
				until = min(until, max(1, m.leaseUntil))
			}
		}
		changed = changed && !p.proposing
		formatted := p.formatted
		p.mu.Unlock()
		if until != published {
			if err := p.copy.cfg.Lease(epoch, until); err != nil {
				p.copy.log.Warn("cannot enforce the volume's lease", "err", err)
			} else {
				published = until
			}
		}
		if changed && published <= until { // a mirror can take over only if the Pods are limited by its lease
			p.startProposal(base, inSync, formatted)
		}
		select {
		case <-p.ctx.Done():
			return
		case <-p.wake.C():
		case <-ticker.C:
		}
	}
}

func (p *primary) startProposal(base mirrorstate.Record, inSync []string, formatted bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.proposing = true
	for _, m := range p.peers {
		if slices.Contains(inSync, m.image) {
			m.proposed = base
		}
	}
	p.tasks.Go(func() {
		p.propose(base, inSync, formatted)
		p.change(func() { p.proposing = false })
	})
}
