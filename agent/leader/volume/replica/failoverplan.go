package replica

import (
	"cmp"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
)

const mixedProblem = "the replicas of claims that are used together are from different times"

// A failoverPlan describes where a group fails over to.
type failoverPlan struct {
	to      string // the node whose replicas become the volumes; empty if there is none
	problem string // why no node was found, if to is empty
	// needsNode is set if the only problem is that no node can run the Pods.
	needsNode bool

	at    time.Time // of the oldest of those replicas
	mixed bool      // the replicas are from different times, so the plan needs Force

	// onward is set if the Pods cannot run on the node to, or its disk is full. It is the node that
	// the volumes move to after the failover.
	onward string
	// noRoom is set if the writes to thin volumes would wait on the node to.
	noRoom bool
}

func (plan failoverPlan) possible() bool { return plan.to != "" }

// destination returns the node on which the Pods run in the end.
func (plan failoverPlan) destination() string { return cmp.Or(plan.onward, plan.to) }

// betterThan prefers consistent replicas, then a node on which the Pods can run, then one with room
// for their writes, then the newest replicas.
func (plan failoverPlan) betterThan(other failoverPlan) bool {
	return cmp.Or(
		compareBool(!plan.mixed, !other.mixed),
		compareBool(plan.onward == "", other.onward == ""),
		compareBool(!plan.noRoom, !other.noRoom),
		plan.at.Compare(other.at),
	) > 0
}

// failingOver returns the volumes of g that fail over with v. Volumes in use fail over together or
// not at all. An unused volume is included if eligible returns true for it and its replica is on
// the same node as the others.
func (p *pass) failingOver(g *group, v *volume, eligible func(*volume) bool) *group {
	all := g.filter(func(other *volume) bool { return other == v || other.used || eligible(other) })
	if p.planFailover(all).possible() {
		return all
	}

	sameGroup := all.filter(func(other *volume) bool { return other.group == v.group })
	if p.planFailover(sameGroup).possible() {
		return sameGroup
	}

	if !v.used {
		return groupOf(v)
	}
	return g.inUse()
}

// replicatedOn returns the time of a group's oldest replica on a node, or zero if one is missing.
func (g *group) replicatedOn(node string) time.Time {
	var oldest time.Time
	for i, v := range g.volumes {
		replica := v.completeReplicaOn(node)
		if replica == nil {
			return time.Time{}
		}
		if i == 0 || replica.At.Before(oldest) {
			oldest = replica.At
		}
	}
	return oldest
}

// planFailover chooses the best of the nodes that have replicas of the whole group.
func (p *pass) planFailover(g *group) failoverPlan {
	best := failoverPlan{problem: g.incompleteProblem()}
	for _, name := range p.nodeNames() {
		at := g.replicatedOn(name)
		if at.IsZero() {
			continue
		}

		plan := p.planFailoverTo(g, p.nodes[name], at)
		switch {
		case plan.possible() && (!best.possible() || plan.betterThan(best)):
			best = plan
		case !best.possible() && !best.needsNode:
			best = plan
		}
	}
	return best
}

// planFailoverTo plans the failover to a node that has replicas of the whole group, the oldest of
// which is from the given time.
func (p *pass) planFailoverTo(g *group, n *node, at time.Time) failoverPlan {
	if !n.ready {
		return failoverPlan{problem: "node " + n.name + " has the replica but is also down"}
	}
	plan := failoverPlan{to: n.name, at: at, mixed: g.mixed(n.name), noRoom: p.lacksRoom(g, n)}

	if refusal := p.failoverRefusal(g, n.name); refusal != "" {
		plan.onward = p.onwardNode(g)
		if plan.onward == "" {
			problem := "node " + n.name +
				" has the replica but cannot run the Pods that use the volume: " + refusal
			return failoverPlan{problem: problem, needsNode: true}
		}
		return plan
	}

	if n.full && !g.volumes[0].ownership.Mirrored { // a mirror has reserved its space, or is thin; see fulldisk.go
		plan.onward, _ = p.moveTarget(g)
	}
	return plan
}

// onwardNode returns a node on which the Pods of a group can run after a failover, or "".
func (p *pass) onwardNode(g *group) string {
	if target, _ := p.moveTarget(g); target != "" {
		return target
	}
	if owner := g.owner(); p.isReady(owner) && p.moveRefusal(g, owner) == "" {
		return owner // the owner was reinstalled
	}
	return ""
}

// incompleteProblem explains why no node has replicas of a whole group.
func (g *group) incompleteProblem() string {
	if len(g.volumes) == 1 {
		return "there is no complete replica"
	}
	for _, v := range slices.Backward(g.volumes) {
		if !v.replicated() {
			return "there is no complete replica of " + v.claimName() +
				", a claim that the same Pods also use"
		}
	}
	return "no node has complete replicas of " + g.names() + "; Pods use these claims together"
}

// recordFailoverProblem records why a volume that has a replica could not fail over. The messages
// contain no numbers, so that the record changes only when the cause does.
func (p *pass) recordFailoverProblem(v *volume) error {
	v.state.FailoverProblem = ""
	if !v.used || !v.replicated() {
		return nil
	}

	g := p.moveGroup(v).inUse()
	anyComplete := false
	anyConsistent := false
	for _, replica := range v.replicas {
		if g.replicatedOn(replica.Node).IsZero() {
			continue
		}
		anyComplete = true
		if !g.mixed(replica.Node) {
			anyConsistent = true
		}
	}

	switch {
	case !anyComplete:
		v.state.FailoverProblem = g.incompleteProblem()
	case !anyConsistent:
		v.state.FailoverProblem = mixedProblem
	default:
		v.state.FailoverProblem = p.placementProblem(v)
	}
	return nil
}

// placementProblem explains why the Pods of a volume could run on no other node, or returns "".
func (p *pass) placementProblem(v *volume) string {
	best := excluded
	anyRated := false

	// The nodes with replicas come first, because they are the most likely to end the search.
	for _, name := range slices.Concat(replicaNodes(v.replicas), p.nodeNames()) {
		if n := p.nodes[name]; n == nil || !n.available() {
			continue
		}
		if name == v.owner() && !v.state.Missing() {
			continue
		}

		best = max(best, p.suitability(v.group, name))
		anyRated = true
		if best == suitable {
			return ""
		}
	}

	switch {
	case !anyRated:
		return storage.ProblemNoNode
	case best == crowded:
		return storage.ProblemNoRoom
	}
	return storage.ProblemNoMatch
}
