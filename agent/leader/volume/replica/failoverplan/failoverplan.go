// Package failoverplan decides whether a mirrored volume needs another primary, which volumes fail
// over together, and to which node. It carries out no failover, so moves, reverts and forecasts can
// apply the same rules.
package failoverplan

import (
	"cmp"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/leader/volume/replica/targets"
	"github.com/skein-dev/skein/agent/leader/volume/replica/txn"
	"github.com/skein-dev/skein/agent/leader/volume/replica/view"
	"github.com/skein-dev/skein/agent/object/storage"
)

// A Planner plans failovers in one pass.
type Planner struct {
	View *view.View
	Txn  *txn.Txn

	Targets Targets
}

// Targets rates the nodes that could take a group; see package targets.
type Targets interface {
	FailoverRefusal(g *model.Group, node string) string
	LacksRoom(g *model.Group, n *model.Node) bool
	MoveRefusal(g *model.Group, node string) string
	MoveTarget(g *model.Group) (best, refusal string)
	Suitability(g *model.Group, node string) targets.Suitability
}

// MixedProblem describes a plan whose replicas are from different times.
const MixedProblem = "the replicas of claims that are used together are from different times"

// A Plan describes where a group fails over to.
type Plan struct {
	To      string // the node whose replicas become the volumes; empty if there is none
	Problem string // why no node was found, if To is empty
	// NeedsNode is set if the only problem is that no node can run the Pods.
	NeedsNode bool

	at    time.Time // of the oldest of those replicas
	Mixed bool      // the replicas are from different times, so the plan needs Force

	// Onward is set if the Pods cannot run on the node To, or its disk is full. It is the node that
	// the volumes move to after the failover.
	Onward string
	// NoRoom is set if the writes to thin volumes would wait on the node To.
	NoRoom bool
}

// Possible reports whether a node can take over.
func (plan Plan) Possible() bool { return plan.To != "" }

// Destination returns the node on which the Pods run in the end.
func (plan Plan) Destination() string { return cmp.Or(plan.Onward, plan.To) }

// betterThan prefers consistent replicas, then a node on which the Pods can run, then one with room
// for their writes, then the newest replicas.
func (plan Plan) betterThan(other Plan) bool {
	return cmp.Or(
		model.CompareBool(!plan.Mixed, !other.Mixed),
		model.CompareBool(plan.Onward == "", other.Onward == ""),
		model.CompareBool(!plan.NoRoom, !other.NoRoom),
		plan.at.Compare(other.at),
	) > 0
}

// FailingOver returns the volumes of g that fail over with v. Volumes in use fail over together or
// not at all. An unused volume is included if eligible returns true for it and its replica is on
// the same node as the others.
func (p *Planner) FailingOver(g *model.Group, v *model.Volume, eligible func(*model.Volume) bool) *model.Group {
	all := g.Filter(func(other *model.Volume) bool { return other == v || other.Used || eligible(other) })
	if p.Plan(all).Possible() {
		return all
	}

	sameGroup := all.Filter(func(other *model.Volume) bool { return other.Group == v.Group })
	if p.Plan(sameGroup).Possible() {
		return sameGroup
	}

	if !v.Used {
		return model.GroupOf(v)
	}
	return g.InUse()
}

// replicatedOn returns the time of a group's oldest replica on a node, or zero if one is missing.
func replicatedOn(g *model.Group, node string) time.Time {
	var oldest time.Time
	for i, v := range g.Volumes {
		replica := v.CompleteReplicaOn(node)
		if replica == nil {
			return time.Time{}
		}
		if i == 0 || replica.At.Before(oldest) {
			oldest = replica.At
		}
	}
	return oldest
}

// Plan chooses the best of the nodes that have replicas of the whole group.
func (p *Planner) Plan(g *model.Group) Plan {
	best := Plan{Problem: incompleteProblem(g)}
	for _, name := range p.View.NodeNames() {
		at := replicatedOn(g, name)
		if at.IsZero() {
			continue
		}

		plan := p.planFailoverTo(g, p.View.Nodes[name], at)
		switch {
		case plan.Possible() && (!best.Possible() || plan.betterThan(best)):
			best = plan
		case !best.Possible() && !best.NeedsNode:
			best = plan
		}
	}
	return best
}

// planFailoverTo plans the failover to a node that has replicas of the whole group, the oldest of
// which is from the given time.
func (p *Planner) planFailoverTo(g *model.Group, n *model.Node, at time.Time) Plan {
	if !n.Ready {
		return Plan{Problem: "node " + n.Name + " has the replica but is also down"}
	}
	plan := Plan{To: n.Name, at: at, Mixed: g.Mixed(n.Name), NoRoom: p.Targets.LacksRoom(g, n)}

	if refusal := p.Targets.FailoverRefusal(g, n.Name); refusal != "" {
		plan.Onward = p.onwardNode(g)
		if plan.Onward == "" {
			problem := "node " + n.Name +
				" has the replica but cannot run the Pods that use the volume: " + refusal
			return Plan{Problem: problem, NeedsNode: true}
		}
		return plan
	}

	if n.Full && !g.Volumes[0].Ownership.Mirrored { // a mirror has reserved its space, or is thin
		plan.Onward, _ = p.Targets.MoveTarget(g)
	}
	return plan
}

// onwardNode returns a node on which the Pods of a group can run after a failover, or "".
func (p *Planner) onwardNode(g *model.Group) string {
	if target, _ := p.Targets.MoveTarget(g); target != "" {
		return target
	}
	if owner := g.Owner(); p.View.IsReady(owner) && p.Targets.MoveRefusal(g, owner) == "" {
		return owner // the owner was reinstalled
	}
	return ""
}

// incompleteProblem explains why no node has replicas of a whole group.
func incompleteProblem(g *model.Group) string {
	if len(g.Volumes) == 1 {
		return "there is no complete replica"
	}
	for _, v := range slices.Backward(g.Volumes) {
		if !v.Replicated() {
			return "there is no complete replica of " + v.ClaimName() +
				", a claim that the same Pods also use"
		}
	}
	return "no node has complete replicas of " + g.Names() + "; Pods use these claims together"
}

// RecordFailoverProblem records why a volume that has a replica could not fail over. The messages
// contain no numbers, so that the record changes only when the cause does.
func (p *Planner) RecordFailoverProblem(v *model.Volume) error {
	v.State.FailoverProblem = ""
	if !v.Used || !v.Replicated() {
		return nil
	}

	g := p.View.MoveGroup(v).InUse()
	anyComplete := false
	anyConsistent := false
	for _, replica := range v.Replicas {
		if replicatedOn(g, replica.Node).IsZero() {
			continue
		}
		anyComplete = true
		if !g.Mixed(replica.Node) {
			anyConsistent = true
		}
	}

	switch {
	case !anyComplete:
		v.State.FailoverProblem = incompleteProblem(g)
	case !anyConsistent:
		v.State.FailoverProblem = MixedProblem
	default:
		v.State.FailoverProblem = p.placementProblem(v)
	}
	return nil
}

// placementProblem explains why the Pods of a volume could run on no other node, or returns "".
func (p *Planner) placementProblem(v *model.Volume) string {
	best := targets.Excluded
	anyRated := false

	// The nodes with replicas come first, because they are the most likely to end the search.
	for _, name := range slices.Concat(model.ReplicaNodes(v.Replicas), p.View.NodeNames()) {
		if n := p.View.Nodes[name]; n == nil || !n.Available() {
			continue
		}
		if name == v.Owner() && !v.State.Missing() {
			continue
		}

		best = max(best, p.Targets.Suitability(v.Group, name))
		anyRated = true
		if best == targets.Suitable {
			return ""
		}
	}

	switch {
	case !anyRated:
		return storage.ProblemNoNode
	case best == targets.Crowded:
		return storage.ProblemNoRoom
	}
	return storage.ProblemNoMatch
}

// AutomaticGroup returns the volumes that an automatic failover of v includes.
func (p *Planner) AutomaticGroup(v *model.Volume) *model.Group {
	return p.FailingOver(p.View.MoveGroup(v), v, func(other *model.Volume) bool {
		_, enabled := storage.FailoverAfter(other.Claim)
		automatic := other.Ownership.Mirrored || (enabled && other.Ownership.Leased)
		return automatic && other.Replicated()
	})
}

// Remarks returns text to append to a message if the plan mixes replicas from different times or
// needs a further move.
func (plan Plan) Remarks(g *model.Group) string {
	text := ""
	if plan.Mixed {
		text += "; warning: " + MixedProblem + " (" + g.ReplicaTimes(plan.To) + ")"
	}
	if plan.Onward != "" {
		text += "; the Pods cannot run on " + plan.To + ", so the data will then move to " + plan.Onward
	}
	return text
}
