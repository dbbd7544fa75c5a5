// Package autopilot chooses the Raft voters. It keeps their number appropriate for the cluster
// size, spreads them across zones and replaces dead ones. Raft itself is in package consensus.
package autopilot

import (
	"context"
	"errors"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
)

// Voting changes the Raft membership. prevIndex is the index returned by Members; a change based on
// a stale membership fails.
type Voting interface {
	Members() (members []consensus.Member, index uint64, err error)
	AddNonvoter(ctx context.Context, name string, prevIndex uint64) error
	AddVoter(ctx context.Context, name string, prevIndex uint64) error
	Demote(ctx context.Context, name string, prevIndex uint64) error
	ReplaceVoter(ctx context.Context, old, successor string, prevIndex uint64) error
	Remove(ctx context.Context, name string, prevIndex uint64) error
	TransferLeadership(ctx context.Context, name string) error
	Progress(name string) (consensus.Progress, bool)
}

// Preparer sends a node the data that it needs before it can become a voter.
type Preparer interface {
	Prepare(ctx context.Context, node string) error
}

// An autopilot keeps the right number of voters, on the right nodes.
type autopilot struct {
	*controller.Term
	Voting   Voting
	Preparer Preparer
	queue    *reconcile.Queue[state.Key]
}

func New(t *controller.Term, voting Voting, preparer Preparer) *autopilot {
	return &autopilot{Term: t, Voting: voting, Preparer: preparer, queue: controller.NewQueue()}
}

func (a *autopilot) Controller() *controller.Controller {
	return &controller.Controller{
		Name: "voters", Queue: a.queue, Reconcile: a.reconcile, Resync: 10 * time.Second,
		Watches: cache.Watches{OnNode: func(old, cur *cache.Node) {
			if old == nil || cur == nil || !old.SameHealth(cur) {
				a.EnqueueForNode(a.queue, old, cur)
			}
		}},
	}
}

// reconcile converges the membership, one change at a time.
func (a *autopilot) reconcile(ctx context.Context, _ state.Key) error {
	for {
		members, index, err := a.Voting.Members()
		if err != nil {
			return fmt.Errorf("read members: %w", err)
		}
		m, requeueAfter := a.membership(members, time.Now()).next()
		if m.kind == noChange {
			if requeueAfter > 0 {
				return reconcile.After(requeueAfter)
			}
			return nil
		}
		err = a.apply(ctx, m, index)
		if errors.Is(err, consensus.ErrMembersChanged) {
			continue
		}
		if err != nil {
			return fmt.Errorf("%s %s (%s): %w", m.kind, m.name, m.reason, err)
		}
		a.Log.Info("changed Raft membership", "change", m.kind.String(), "node", m.name, "why", m.reason)
		a.Events.Eventf(controller.AboutNode(m.name, a.Cache.NodeUID(m.name)), corev1.EventTypeNormal, "Voters", "%s: %s", m.kind, m.reason)
		if m.kind == transferLeadership {
			return nil
		}
	}
}

func (a *autopilot) membership(members []consensus.Member, now time.Time) membership {
	out := membership{self: a.Name, members: members, candidates: map[string]candidate{}}
	a.Cache.Lock()
	defer a.Cache.Unlock()
	for name, n := range a.Cache.Nodes {
		s := candidate{name: name, zone: n.Place.Zone, ineligible: n.NeverVotes, alive: n.Ready == corev1.ConditionTrue, since: now.Sub(n.Since)}
		s.earlier = max(0, n.Since.Sub(n.Dated))
		if a.Load != nil {
			s.load, _ = a.Load(name)
		}
		if p, ok := a.Voting.Progress(name); ok {
			s.inContact = now.Sub(p.LastContact) < contactTimeout
			s.caughtUp = s.inContact && p.Behind <= maxPromotionLag
			s.oldMembers = p.OldMembers
		}
		out.candidates[name] = s
	}
	out.excludeShutdowns(a.Cache.Nodes)
	return out
}

func (a *autopilot) apply(ctx context.Context, m memberChange, index uint64) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	switch m.kind {
	case addNonvoter:
		if err := a.Preparer.Prepare(ctx, m.name); err != nil {
			return fmt.Errorf("prepare node to vote: %w", err)
		}
		return a.Voting.AddNonvoter(ctx, m.name, index)
	case promote:
		return a.Voting.AddVoter(ctx, m.name, index)
	case demote:
		return a.Voting.Demote(ctx, m.name, index)
	case replaceVoter:
		return a.Voting.ReplaceVoter(ctx, m.old, m.name, index)
	case removeMember:
		return a.Voting.Remove(ctx, m.name, index)
	default:
		return a.Voting.TransferLeadership(ctx, m.name)
	}
}

// excludeShutdowns marks nodes that are shutting down as ineligible if other nodes can replace
// them, so that a reboot does not reduce the number of voters.
func (a membership) excludeShutdowns(nodes map[string]*cache.Node) {
	for name, n := range nodes {
		if !n.GoingDown() {
			continue
		}
		others := 0
		for _, s := range a.candidates {
			if s.name != name && s.alive && !s.ineligible {
				others++
			}
		}
		if others >= desiredVoters(len(a.candidates), len(a.candidates)) {
			s := a.candidates[name]
			s.ineligible = true
			a.candidates[name] = s
		}
	}
}
