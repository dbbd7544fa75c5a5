package replica

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
)

// A plan describes where a group fails over to.
type plan struct {
	to string // the node whose replicas become the volumes; empty if there is none
	// onward is set if the Pods cannot run on the node to, or its disk is full. It is the node that
	// the volumes move to after the failover.
	onward  string
	mixed   bool   // the replicas are from different times
	problem string // why no node was found, if to is empty
}

// failingOver returns the volumes of g that fail over with v. Volumes in use fail over together or
// not at all. An unused volume is included if eligible returns true for it and its replica is on
// the same node as the others.
func (p *pass) failingOver(g *group, v *volume, eligible func(*volume) bool) *group {
	all := g.filter(func(other *volume) bool { return other == v || other.used || eligible(other) })
	if p.plan(all).to != "" {
		return all
	}
	if own := all.filter(func(other *volume) bool { return other.group == v.group }); p.plan(own).to != "" {
		return own
	}
	if !v.used {
		return &group{volumes: []*volume{v}}
	}
	return g.filter(func(other *volume) bool { return other.used })
}

// replicated reports whether a volume has a complete replica.
func (v *volume) replicated() bool {
	return slices.ContainsFunc(v.Copies, func(c storage.VolumeReplica) bool { return !c.At.IsZero() })
}

// replicatedOn returns the time of a group's oldest replica on a node, or zero if one is missing.
func (g *group) replicatedOn(node string) (oldest time.Time) {
	for i, v := range g.volumes {
		c := storage.ReplicaOn(v.Copies, node)
		if c == nil || c.At.IsZero() {
			return time.Time{}
		}
		if i == 0 || c.At.Before(oldest) {
			oldest = c.At
		}
	}
	return oldest
}

// plan chooses among the nodes that have replicas of the whole group. It prefers consistent
// replicas, then a node on which the Pods can run, then the newest replicas.
func (p *pass) plan(g *group) plan {
	best := plan{}
	problem := g.incomplete()
	for _, name := range slices.Sorted(maps.Keys(p.nodes)) {
		at := g.replicatedOn(name)
		if at.IsZero() {
			continue
		}
		if !p.nodes[name].ready {
			problem = "node " + name + " has the replica but is also down"
			continue
		}
		next := plan{to: name, mixed: g.mixed(name)}
		if why := p.fitsWithReplica(g, name); why != "" {
			next.onward = p.onward(g)
			if next.onward == "" {
				problem = "node " + name + " has the replica but cannot run the Pods that use the volume: " + why
				continue
			}
		} else if p.nodes[name].full && !g.volumes[0].own.Mirrored { // a mirror has reserved its space
			next.onward, _ = p.target(g)
		}
		if best.to == "" || cmp.Or(boolToInt(best.mixed)-boolToInt(next.mixed), boolToInt(best.onward != "")-boolToInt(next.onward != ""), at.Compare(g.replicatedOn(best.to))) > 0 {
			best = next
		}
	}
	if best.to == "" {
		best.problem = problem
	}
	return best
}

// onward returns a node on which the Pods of a group can run after a failover, or "".
func (p *pass) onward(g *group) string {
	if to, _ := p.target(g); to != "" {
		return to
	}
	if owner := p.nodes[g.volumes[0].owner()]; owner != nil && owner.ready && p.fits(g, owner.name) == "" {
		return owner.name // the owner was reinstalled
	}
	return ""
}

// incomplete explains why no node has replicas of a whole group.
func (g *group) incomplete() string {
	if len(g.volumes) == 1 {
		return "there is no complete replica"
	}
	for _, v := range slices.Backward(g.volumes) {
		if !v.replicated() {
			return "there is no complete replica of " + v.claimName() + ", a claim that the same Pods also use"
		}
	}
	return "no node has complete replicas of " + g.names() + "; Pods use these claims together"
}

const mixedProblem = "the replicas of claims that are used together are from different times"

// recordFailoverProblem records why a volume that has a replica could not fail over. The messages
// contain no numbers, so that the record changes only when the cause does.
func (p *pass) recordFailoverProblem(v *volume) error {
	v.state.FailoverProblem = ""
	if !v.used || !v.replicated() {
		return nil
	}
	g := p.moveGroup(v).filter(func(other *volume) bool { return other.used })
	complete := false
	consistent := false
	for _, c := range v.Copies {
		if !g.replicatedOn(c.Node).IsZero() {
			complete = true
			consistent = consistent || !g.mixed(c.Node)
		}
	}
	switch {
	case !complete:
		v.state.FailoverProblem = g.incomplete()
	case !consistent:
		v.state.FailoverProblem = mixedProblem
	default:
		v.state.FailoverProblem = p.placementProblem(v)
	}
	return nil
}

// placementProblem explains why the Pods of a volume could run on no other node, or returns "".
func (p *pass) placementProblem(v *volume) string {
	best := excluded
	rated := false
	for _, name := range slices.Concat(replicaNodes(v.Copies), slices.Sorted(maps.Keys(p.nodes))) {
		if n := p.nodes[name]; n == nil || !n.ready || n.unschedulable || name == v.owner() && !v.state.Missing() {
			continue
		}

		best = max(best, p.suitability(v.group, name))
		rated = true
		if best == suitable {
			return ""
		}
	}
	switch {
	case !rated:
		return "all other nodes are down or do not accept new Pods"
	case best == crowded:
		return "no other node has room for the Pods that use the volume"
	}
	return "no other node matches the node selector, affinity and tolerations of the Pods that use the volume"
}
