package mirror

import (
	"context"
	"slices"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

const (
	// steerInterval is how often the primary applies the timeouts if nothing wakes it earlier.
	steerInterval = renewInterval / 2

	proposeTimeout = time.Second
	proposeRetry   = 50 * time.Millisecond
)

// These ends of a lease have a special meaning; see also Forever.
const (
	leaseUnpublished time.Duration = -1 // never passed to Config.Lease
	leaseEnded       time.Duration = 0  // ends the epoch, which kills the Pods
	leaseExpired     time.Duration = 1  // has long passed, but does not end the epoch
)

// A proposal is the state that the primary requests for the record after base.
type proposal struct {
	base      mirrorstate.Record
	inSync    []string // image IDs
	formatted bool
	startID   string // set only for a new epoch
}

// A plan is the result of one review of all mirrors.
type plan struct {
	hasPeers   bool          // otherwise, no timeout can change the plan
	leaseUntil time.Duration // until when the Pods may run
	desired    proposal
	propose    bool // desired must be proposed, and no other proposal is in flight
}

// steer publishes the lease and keeps the set of in-sync copies true, until the role ends.
func (p *primary) steer(epoch uint64) {
	timer := time.NewTimer(steerInterval)
	defer timer.Stop()

	published := leaseUnpublished
	for {
		next := p.reviewPeers()

		if next.leaseUntil != published {
			if err := p.copy.cfg.Lease(epoch, next.leaseUntil); err != nil {
				p.copy.log.Warn("cannot enforce the volume's lease", "err", err)
			} else {
				published = next.leaseUntil
			}
		}

		// A mirror can take over only if the Pods are limited by its lease.
		leaseEnforced := published <= next.leaseUntil
		if next.propose && leaseEnforced {
			p.startProposal(next.desired)
		}

		if next.hasPeers || published != next.leaseUntil {
			timer.Reset(untilTick(p.copy.cfg.Now(), steerInterval))
		} else {
			timer.Stop()
		}
		select {
		case <-p.ctx.Done():
			return
		case <-p.wake.C():
		case <-timer.C:
		}
	}
}

// reviewPeers reviews each mirror, and returns the lease and the record that result.
func (p *primary) reviewPeers() plan {
	p.mu.Lock()
	defer p.mu.Unlock()

	now := p.copy.cfg.Now()
	leaseUntil := Forever
	inSync := []string{p.self}
	changed := p.formatted && !p.record.Formatted

	for _, peer := range p.peers {
		include := peer.review(now)
		if include {
			inSync = append(inSync, peer.imageID)
		}

		// A record must decide an earlier proposal before flushes stop waiting for the mirror.
		mustWithdraw := !include && peer.inDoubt()
		if include != peer.inSync || mustWithdraw {
			changed = true
		}

		if peer.required() {
			leaseUntil = min(leaseUntil, max(leaseExpired, peer.leaseUntil))
		}
	}

	return plan{
		hasPeers:   len(p.peers) > 0,
		leaseUntil: leaseUntil,
		desired:    proposal{base: p.record, inSync: inSync, formatted: p.formatted},
		propose:    changed && !p.proposing,
	}
}

// startProposal sends a proposal in the background.
func (p *primary) startProposal(desired proposal) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.proposing = true
	for _, peer := range p.peers {
		if slices.Contains(desired.inSync, peer.imageID) {
			peer.proposed = desired.base
		}
	}

	p.tasks.Go(func() {
		p.propose(desired)
		p.changeState(func() { p.proposing = false })
	})
}

// propose sends a proposal. It returns when there is a newer record, or when it is time to retry.
func (p *primary) propose(desired proposal) {
	ctx, cancel := context.WithTimeout(p.ctx, proposeTimeout)
	defer cancel()

	base := desired.base
	record, err := p.copy.cfg.Propose(ctx, mirrorstate.Proposal{
		Generation: base.Generation,
		Revision:   base.Revision,
		Term:       p.term,
		InSync:     desired.inSync,
		Formatted:  desired.formatted,
		StartID:    desired.startID,
	})
	if err != nil || !record.After(base) {
		p.copy.log.Debug("cannot change the volume's record", "err", err)
		sleep(p.ctx, proposeRetry)
		return
	}

	// The copy stores the record before it passes it to update.
	p.copy.Update(record)
	p.await(func() bool { return p.record.After(base) })
}
