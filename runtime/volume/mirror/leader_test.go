package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

const maxProposalDelay = 4 * time.Second

// leader is the state of the fake leader. It is guarded by the cluster's mutex.
type leader struct {
	record  mirrorstate.Record
	absent  bool
	flaky   bool // proposals and their replies are lost or delayed
	lagging bool // records are delivered late and out of order
	// intercept, if it is set, can delay a proposal's commit. The proposal then times out.
	intercept func(mirrorstate.Proposal) time.Duration
}

func (c *cluster) record() mirrorstate.Record {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leader.record
}

// reaches reports whether the leader can talk to a node. The caller holds the mutex.
func (c *cluster) reaches(n *node) bool {
	return !c.leader.absent && n.process != nil && !n.paused && !n.isolated
}

// commit changes the record, unless there is no leader. change is called with the mutex held.
func (c *cluster) commit(change func(mirrorstate.Record) mirrorstate.Record) (r mirrorstate.Record) {
	changed := false
	c.locked(func() {
		r = c.leader.record
		if !c.leader.absent {
			r = change(r)
		}

		changed = r.After(c.leader.record)
		if changed {
			c.tracef("record %+v", r)
			c.leader.record = r
			c.checkCopies(c.model.all())
		}
	})
	if changed {
		for _, n := range c.nodes {
			c.deliver(n, r)
		}
	}
	return r
}

func (c *cluster) deliver(n *node, r mirrorstate.Record) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.reaches(n) {
		return
	}
	p := n.process
	delay := time.Millisecond
	if c.leader.lagging {
		delay = time.Duration(c.rand.IntN(6000)) * time.Millisecond
	}
	time.AfterFunc(delay, func() { p.copy.Update(r) })
}

func (c *cluster) propose(ctx context.Context, n *node, p mirrorstate.Proposal) (mirrorstate.Record, error) {
	accept := func() mirrorstate.Record {
		return c.commit(func(r mirrorstate.Record) mirrorstate.Record {
			r, err := r.Accept(n.name, p)
			if errors.Is(err, mirrorstate.ErrInvalid) {
				c.t.Errorf("violation: %s proposed %+v: %v", n.name, p, err)
			}
			return r
		})
	}
	lost := !sleep(ctx, 3*time.Millisecond)
	var delay time.Duration
	c.locked(func() {
		lost = lost || !c.reaches(n) || c.leader.flaky && c.rand.IntN(4) == 0
		if c.leader.intercept != nil {
			delay = c.leader.intercept(p)
		} else if c.leader.flaky && c.rand.IntN(3) > 0 {
			delay = 1 + time.Duration(c.rand.Int64N(int64(maxProposalDelay)))
		}
	})
	if !lost && delay == 0 {
		return accept(), nil
	}
	if !lost {
		c.tasks.Go(func() {
			if sleep(c.ctx, delay) {
				accept()
			}
		})
	}
	<-ctx.Done()
	return mirrorstate.Record{}, ctx.Err()
}

// lead delivers records, and replaces a primary that is unreachable for a second or reports that it
// is unusable.
func (c *cluster) lead() {
	seen := time.Now()
	for tick := 0; sleep(c.ctx, 250*time.Millisecond); tick++ {
		r := c.record()
		statuses := map[string]mirrorstate.Status{}
		reached := map[string]bool{}
		for _, n := range c.nodes {
			c.locked(func() { reached[n.name] = c.reaches(n) })
			statuses[n.name] = c.status(n)
			if r.After(statuses[n.name].Record) && tick%2 == 0 {
				c.deliver(n, r)
			}
		}
		usable := func(node string) bool {
			s := statuses[node]
			if s.Full && c.failOverFull {
				return false
			}
			return reached[node] && !s.Failed && !s.Restored && (!s.Blank || !r.Formatted)
		}
		if tick%4 == 0 {
			c.locked(func() { c.checkCopies(c.model.all()) })
			c.locked(c.checkNoFalseRestore)
		}
		if usable(r.PrimaryNode()) {
			seen = time.Now()
		} else if reached[r.PrimaryNode()] || time.Since(seen) >= time.Second {
			for _, m := range r.Members {
				if m.InSync && usable(m.Node) && c.mayTakeOver(c.node(m.Node)) {
					c.promote(c.node(m.Node))
					seen = time.Now()
					break
				}
			}
		}
	}
}

// mayTakeOver is the part of the real leader's rule for reverts that a copy cannot enforce. A marked
// copy with neither snapshot of the revert refuses to lead, unless it has one from before a resync,
// to which a forced failover can return it.
func (c *cluster) mayTakeOver(n *node) bool {
	pending := c.pendingRevert()
	if !n.safeResync.Load() || pending == nil || pending.before == "" {
		return true
	}

	snapshots := c.status(n).Snapshots
	if snapshots.Has(pending.target.ID) || snapshots.Has(pending.before) {
		return true
	}
	_, hasResyncSnapshot := snapshots.Resync()
	return snapshots.Known && !hasResyncSnapshot
}

// promote makes a node the primary if it is in sync, whatever the old primary is doing.
func (c *cluster) promote(n *node) {
	if !c.mayTakeOver(n) {
		return
	}
	c.commit(func(r mirrorstate.Record) mirrorstate.Record {
		r, _ = r.Promote(r.On(n.name).Image)
		return r
	})
}

// handOver stops the Pods on the primary's node and moves the volume, if the target is in sync.
func (c *cluster) handOver(to *node) {
	if !c.mayTakeOver(to) {
		return
	}
	c.commit(func(r mirrorstate.Record) mirrorstate.Record {
		from := c.node(r.PrimaryNode())
		next, ok := r.HandOver(r.On(to.name).Image)
		if !ok || !c.reaches(from) {
			return r
		}
		c.model.released[from] = r.Epoch
		return next
	})
}

func (c *cluster) add(n *node) {
	c.commit(func(r mirrorstate.Record) mirrorstate.Record {
		return r.Add(fmt.Sprint(n.name, "-", r.Revision), n.name)
	})
}

// remove removes a member, unless the primary might need its data.
func (c *cluster) remove(n *node) {
	c.commit(func(r mirrorstate.Record) mirrorstate.Record {
		if !c.hasData(r.Member(r.Primary)) {
			return r
		}
		return r.Remove(r.On(n.name).Image)
	})
}

func (c *cluster) grow(size int64) {
	c.commit(func(r mirrorstate.Record) mirrorstate.Record { return r.Grow(size) })
}
