package mirror

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

var (
	errDeposed    = errors.New("this node is no longer the volume's primary")
	errRolledBack = errors.New(
		"a mirror has newer data than this copy; its disk was probably restored from a snapshot")
	errVolumeChanged = errors.New("the volume has changed")
)

// A primary is the role of the copy that serves the device, during one epoch.
type primary struct {
	copy  *Copy
	image *image
	self  string // image ID
	term  string // random; a record with this term shows that the role's claim was committed

	ctx    context.Context // done when the role must end, which includes any I/O error on the image
	cancel context.CancelCauseFunc
	tasks  sync.WaitGroup
	done   chan struct{} // closed when the role has ended
	wake   notify.Signal // wakes steer
	idle   notify.Signal // requests a checkpoint that includes the newest writes

	transferring lock // held while snapshots are exchanged with a mirror
	repairing    lock // held while retryRepairs works
	scrubbing    lock // held during a scrub without a mirror

	served served

	// These fields are guarded by image.writing.
	recent    bitmap // regions that were written since the last checkpoint started
	unflushed int64  // bytes written since the last flush that maxUnflushed caused

	// mu guards the fields below, and the state of the peers and their streams. It is acquired after
	// image.writing, and is never held during I/O.
	mu       sync.Mutex
	progress *sync.Cond // signals any change that a flush or a write may wait for

	record    mirrorstate.Record
	epoch     uint64 // 0 until the term is recorded
	peers     []*peer
	proposing bool // a proposal of steer is in flight

	size      int64 // of the device; all streams were opened with this size
	ready     bool  // the device is open for I/O
	formatted bool  // the user of the device has formatted it

	// written is the sequence number of the last completed write. Flushes wait until synced, and the
	// flushed of each required peer, have reached it.
	written uint64
	synced  uint64 // the sequence number up to which writes are durable on this node
	syncing bool   // a flush is syncing the image

	// These fields are statistics of Device.Flush.
	flushes   uint64
	flushTime time.Duration

	writtenBytes uint64 // of data, in this epoch
}

func startPrimary(ctx context.Context, c *Copy, img *image, record mirrorstate.Record) *primary {
	p := &primary{
		copy:    c,
		image:   img,
		self:    record.Primary,
		term:    rand.Text(),
		done:    make(chan struct{}),
		wake:    notify.New(),
		idle:    notify.New(),
		record:  record,
		size:    img.size(),
		written: 1, // the first flush waits for the mirrors although nothing has been written

		transferring: newLock(),
		repairing:    newLock(),
		scrubbing:    newLock(),
	}
	p.ctx, p.cancel = context.WithCancelCause(ctx)
	p.progress = sync.NewCond(&p.mu)
	context.AfterFunc(p.ctx, p.wakeAll)

	go p.run()
	return p
}

// changeState calls apply with mu held, and wakes everything that waits for a change.
func (p *primary) changeState(apply func()) {
	p.mu.Lock()
	defer p.mu.Unlock()

	apply()
	p.progress.Broadcast()
	p.wake.Notify()
}

// wakeAll acquires mu, and wakes everything that waits for a change.
func (p *primary) wakeAll() { p.changeState(func() {}) }

// await waits until done, which is called with mu held, returns true, or until the role ends.
func (p *primary) await(done func() bool) {
	p.mu.Lock()
	defer p.mu.Unlock()

	for p.ctx.Err() == nil && !done() {
		p.progress.Wait()
	}
}

// continuesIn reports whether a record leaves this role in place.
func (p *primary) continuesIn(record mirrorstate.Record) bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.ctx.Err() != nil || record.Primary != p.self {
		return false
	}

	claimed := record.Term == p.term
	if p.epoch == 0 {
		return claimed || mayLead(p.image, record)
	}
	return claimed && record.Epoch == p.epoch
}

// update applies a record in which the role continues. The record is durable on this node.
func (p *primary) update(record mirrorstate.Record) {
	p.changeState(func() {
		// A stream is bound to the generation and the size in its Hello.
		reconnect := record.Generation != p.record.Generation || p.image.size() != p.size
		p.record = record
		p.size = p.image.size()
		if record.Term != p.term || p.ctx.Err() != nil {
			return
		}

		p.epoch = record.Epoch
		p.removePeers(reconnect)
		p.addPeers()
		p.updateInSync()
	})
}

// removePeers stops the peers that are no longer members. If reconnect is true, it also closes the
// streams of the others. The caller holds mu.
func (p *primary) removePeers(reconnect bool) {
	var remaining []*peer
	for _, peer := range p.peers {
		removed := p.record.Member(peer.imageID).Image == ""
		if removed {
			peer.stop()
		} else {
			remaining = append(remaining, peer)
		}

		if peer.stream != nil && (removed || reconnect) {
			peer.stream.close(errVolumeChanged)
		}
	}
	p.peers = remaining
}

// addPeers starts a peer for each mirror in the record that has none. The caller holds mu.
func (p *primary) addPeers() {
	for _, member := range p.record.Members {
		if member.Image == p.self || p.hasPeer(member.Image) {
			continue
		}

		peer := p.startPeer(member)
		p.peers = append(p.peers, peer)
	}
}

func (p *primary) hasPeer(imageID string) bool {
	return slices.ContainsFunc(p.peers, func(peer *peer) bool { return peer.imageID == imageID })
}

// updateInSync copies the record's flags to the peers. The caller holds mu.
func (p *primary) updateInSync() {
	for _, peer := range p.peers {
		inSync := p.record.Member(peer.imageID).InSync
		if inSync == peer.inSync {
			continue
		}

		p.copy.log.Info("mirror changed its state", "node", peer.node, "inSync", inSync)
		peer.inSync = inSync
		if inSync {
			peer.joining = false
		}
	}
}

func (p *primary) isReady() bool {
	p.mu.Lock()
	defer p.mu.Unlock()

	return p.ready && p.ctx.Err() == nil
}

// describe fills in the fields of a status that only the primary has.
func (p *primary) describe(status *mirrorstate.Status) {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.ready && p.ctx.Err() == nil {
		status.Epoch = p.epoch
		status.Size = p.size
		status.Damage.Served = p.served.hasStale()
	}
	status.Flushes = p.flushes
	status.FlushTime = p.flushTime
	status.Written = p.writtenBytes
	for _, peer := range p.peers {
		status.Mirrors = append(status.Mirrors, peer.status)
		peer.describeTransfers(status)
	}
}

// run is the life of the role, from its claim until it no longer changes the image.
func (p *primary) run() {
	defer p.copy.wake.Notify()
	defer close(p.done)

	epoch, notBefore := p.claim()
	if epoch != 0 {
		p.serve(epoch, notBefore)
	}

	p.wakeAll() // waits for an update in progress; later ones start no tasks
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
	if err := p.image.sync(); err != nil {
		return 0, 0
	}

	for p.ctx.Err() == nil {
		p.mu.Lock()
		epoch = p.epoch
		base := p.record
		p.mu.Unlock()
		if epoch != 0 {
			return epoch, notBefore
		}

		start, err := p.image.storeStart(base.Epoch + 1)
		if err != nil {
			return 0, 0
		}

		// A primary that succeeds itself has already waited for every lease that it granted.
		if !p.image.meta.Load().hasServed(base) {
			p.copy.mu.Lock()
			notBefore = max(notBefore, p.copy.grants.expiry(base))
			p.copy.mu.Unlock()
		}

		isLost := func(imageID string) bool { return imageID == base.Lost }
		inSync := slices.DeleteFunc(base.InSync(), isLost)
		p.propose(proposal{base: base, inSync: inSync, startID: start.ID})
	}
	return 0, 0
}

// serve runs a claimed epoch until the role ends.
func (p *primary) serve(epoch uint64, notBefore time.Duration) {
	p.tasks.Go(func() {
		opened := p.openDevice(epoch, notBefore)
		if opened {
			p.takeCheckpoints()
		}
	})
	p.steer(epoch)

	if err := p.copy.cfg.Lease(epoch, leaseEnded); err != nil {
		p.copy.log.Warn("cannot end the lease early", "err", err)
	}
	p.copy.log.Info("stopped serving a mirrored volume",
		"epoch", epoch, "cause", context.Cause(p.ctx))
}

// openDevice opens the device for I/O, once the previous primary's lease has expired at notBefore
// and the copies are equal. It returns false if the role ends first.
func (p *primary) openDevice(epoch uint64, notBefore time.Duration) bool {
	if p.image.meta.Load().Blank {
		err := p.image.saveMeta(func(next *Meta) {
			next.Blank = false
			next.Scrubbed = time.Now()
		})
		if err != nil {
			return false
		}
	}

	leaseLeft := notBefore - p.copy.cfg.Now()
	if !sleep(p.ctx, leaseLeft) {
		return false
	}

	// The copies may differ in writes that were never flushed. The file system must not build on
	// those before every mirror that is in sync has them.
	if err := p.flush((*peer).required); err != nil {
		return false
	}

	if p.image.meta.Load().Partial {
		if err := p.image.saveMeta(func(next *Meta) { next.Partial = false }); err != nil {
			return false
		}
	}

	p.changeState(func() { p.ready = true })
	p.copy.log.Info("serving a mirrored volume", "epoch", epoch)
	p.copy.cfg.Changed()

	err := p.image.saveMeta(func(next *Meta) { next.Served = p.term })
	return err == nil
}
