package mirror

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

var (
	errSilent  = errors.New("the node does not respond")
	errStalled = errors.New("the node's disk or network does not make progress")
)

// minJoinLease is how much of its lease a mirror must have left in order to join.
const minJoinLease = leaseDuration / 2

// A peer is the primary's view of a mirror. Callers of the methods in this file hold primary.mu.
type peer struct {
	primary *primary
	imageID string
	node    string
	stop    context.CancelFunc // ends the connections to the mirror

	// The fields below are guarded by primary.mu.

	inSync bool // according to the record
	// joining is true from before the mirror is proposed for the set until a record includes it, or
	// until no such proposal can be committed any more.
	joining bool
	joinAt  uint64 // the sequence number that the mirror must have flushed to be proposed
	// proposed is the record on which the latest proposal that included the mirror was based.
	proposed mirrorstate.Record

	leaseUntil  time.Duration // the end of the newest lease from the mirror
	silent      bool          // a lease request is unanswered, since silentSince
	silentSince time.Duration

	stream  *stream // nil while the mirror is not connected
	flushed uint64  // the sequence number up to which writes are durable on the mirror
	// behindSince is when the mirror last had a stream that completed a flush.
	behindSince time.Duration

	// transferDue is true unless the mirror and the primary are known to have each other's snapshots,
	// as far as that is possible.
	transferDue     bool
	transferProblem string

	offer  int64 // the latest that the mirror has sent; see measureCapacity
	status mirrorstate.Mirror
}

// startPeer returns the peer for a member, and starts its two connections.
func (p *primary) startPeer(member mirrorstate.Member) *peer {
	ctx, stop := context.WithCancel(p.ctx)
	now := p.copy.cfg.Now()
	peer := &peer{
		primary:     p,
		imageID:     member.Image,
		node:        member.Node,
		stop:        stop,
		inSync:      member.InSync,
		silent:      true,
		silentSince: now,
		behindSince: now,
		transferDue: true,
		status:      mirrorstate.Mirror{Node: member.Node},
	}

	p.tasks.Go(func() { peer.keepConnected(ctx, peer.renewLeases) })
	p.tasks.Go(func() { peer.keepConnected(ctx, peer.replicate) })
	return peer
}

// required reports whether the leader might promote the mirror. Flushes wait for such a mirror, and
// the Pods need its lease.
func (peer *peer) required() bool { return peer.inSync || peer.joining }

// inDoubt reports whether a proposal to add the mirror may yet be committed.
func (peer *peer) inDoubt() bool {
	return peer.joining && !peer.primary.record.After(peer.proposed)
}

// hasSynced reports whether the mirror has a stream whose resync is complete.
func (peer *peer) hasSynced() bool { return peer.stream != nil && peer.stream.synced }

// isLost reports whether the mirror has left a lease request unanswered for too long.
func (peer *peer) isLost(now time.Duration) bool {
	return peer.silent && now-peer.silentSince >= lostTimeout
}

// review applies the timeouts, and reports whether the mirror should be in sync.
func (peer *peer) review(now time.Duration) bool {
	peer.closeStreamOnTimeout(now)

	if peer.inSync {
		return peer.mayStayInSync(now)
	}
	return peer.reviewJoin(now)
}

func (peer *peer) closeStreamOnTimeout(now time.Duration) {
	s := peer.stream
	if s == nil {
		return
	}

	// On a slow link, a resync itself delays lease requests. It continues while no I/O waits for it.
	backgroundResync := !s.synced && !peer.required() && !s.isFull()
	switch {
	case peer.isLost(now) && !backgroundResync:
		s.close(errSilent)
	case s.isStalled(now):
		s.close(errStalled)
	}
}

// mayStayInSync reports whether flushes should keep waiting for a mirror that is in sync. After it
// loses its stream, the mirror has stallTimeout to complete another resync.
func (peer *peer) mayStayInSync(now time.Duration) bool {
	if peer.isLost(now) {
		return false
	}
	return peer.hasSynced() || now-peer.behindSince < stallTimeout
}

// reviewJoin starts or abandons the join of a mirror that is not in sync. It reports whether the
// mirror should be proposed.
func (peer *peer) reviewJoin(now time.Duration) bool {
	p := peer.primary

	if !peer.isFitToJoin(now) {
		if peer.joining && !peer.inDoubt() {
			peer.joining = false
			p.progress.Broadcast()
		}
		return false
	}

	if !peer.joining {
		// Flushes that completed before now did not wait for the mirror.
		peer.joining = true
		peer.joinAt = p.written
		peer.stream.requestFlush()
	}
	return peer.flushed >= peer.joinAt
}

func (peer *peer) isFitToJoin(now time.Duration) bool {
	// A mirror whose disk cannot complete one flush must not delay the others.
	hasFlushed := peer.flushed > 0
	hasLease := peer.leaseUntil > now+minJoinLease
	return peer.primary.ready && peer.hasSynced() && hasFlushed && hasLease
}

// describeTransfers adds the mirror's transfers to the primary's status.
func (peer *peer) describeTransfers(status *mirrorstate.Status) {
	if peer.stream == nil && !peer.inSync {
		return
	}

	status.TransferProblem = cmp.Or(status.TransferProblem, peer.transferProblem)
	status.Transferring = status.Transferring || peer.transferDue
}
