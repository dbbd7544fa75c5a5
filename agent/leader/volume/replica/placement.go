package replica

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/scheduling"
)

// siblings counts, for each node, the Pods outside g that belong to the same workloads as g's Pods.
// Placement uses the counts so that the loss of one node does not stop several Pods of a workload.
func (p *pass) siblings(g *group) map[string]int {
	out := map[string]int{}
	p.Cache.Lock()
	defer p.Cache.Unlock()
	for _, pod := range g.pods {
		for _, other := range p.Cache.ByOwner[pod.Owner] {
			if other.Holds() && !slices.Contains(g.pods, other) {
				out[other.Node]++
			}
		}
	}
	return out
}

// target returns the best node to move a group to. The node must be able to run the group's Pods.
// target prefers a node with few other Pods of the same workloads, and then one that already has
// many of the replicas, so that little data is left to send. If there is no such node, refused
// explains why.
func (p *pass) target(g *group) (best, refused string) {
	bestScore := -1
	siblings := p.siblings(g)
	for _, name := range slices.Sorted(maps.Keys(p.nodes)) {
		n := p.nodes[name]
		if name == g.volumes[0].owner() || !n.ready || n.unschedulable {
			continue
		}
		score := 0
		broken := false
		for _, v := range g.volumes {
			for _, c := range v.Copies {
				if c.Node == name && !c.At.IsZero() {
					score++
				}
				broken = broken || c.Node == name && c.Problem != ""
			}
		}
		if broken || best != "" && cmp.Or(cmp.Compare(siblings[best], siblings[name]), cmp.Compare(score, bestScore)) <= 0 {
			continue
		}
		if why := p.fits(g, name); why != "" {
			refused = why
			continue
		}
		best = name
		bestScore = score
	}
	if best == "" && refused == "" {
		refused = "all other nodes are down, unschedulable or failing to replicate"
	}
	return best, refused
}

// fits returns why a node cannot currently run the Pods of a group, or "" if it can.
func (p *pass) fits(g *group, node string) (why string) {
	return p.refusal(g, node, func(*scheduling.Shape) {})
}

// fitsWithReplica is like fits, for a node whose replica takes over. Such a node gets the Pods even
// if it is flapping.
func (p *pass) fitsWithReplica(g *group, node string) (why string) {
	return p.refusal(g, node, func(s *scheduling.Shape) { s.Anchored = true })
}

// refusal returns why the scheduler would not place the Pods of a group on a node, or "" if it
// would. relax is applied to the Pods' requirements first.
func (p *pass) refusal(g *group, node string, relax func(*scheduling.Shape)) (why string) {
	var pods []scheduling.Pod
	var moved []string
	p.Cache.Lock()
	defer p.Cache.Unlock()
	for _, pod := range g.pods {
		if pod.Finished() || pod.Deleting {
			continue
		}
		shape := *p.Replacement(pod).Shape
		shape.Claims = nil
		shape.Pin = node
		relax(&shape)
		pods = append(pods, scheduling.Pod{Key: pod.Placed().Key + "/moved", Shape: &shape, Labels: pod.Neighbor})
		moved = append(moved, pod.Placed().Key)
	}
	p.Cache.View.Without(moved, func() {
		for _, c := range scheduling.Choose(p.Cache.View, pods) {
			if c.Refused != nil && why == "" {
				why = c.Refused.String()
			}
		}
	})
	return why
}

// A suitability rates whether the Pods of a group could run on a node.
type suitability int

const (
	excluded suitability = iota // a selector, affinity or taint excludes the node
	crowded                     // the Pods would fit only if other Pods were removed
	suitable
)

// suitabilityTTL is how long a computed suitability is cached. Every pass needs one for every
// group, and computing it locks the leader's cache.
const suitabilityTTL = 30 * time.Second

type suitabilityKey struct{ pod, node string }

// suitability rates a node for the Pods of a group. A node that is down, cordoned or flapping counts
// as suitable, because those states do not depend on the Pods' requirements.
func (p *pass) suitability(g *group, node string) suitability {
	if n := p.nodes[node]; len(g.pods) == 0 || !n.ready || n.unschedulable {
		return suitable
	}
	key := suitabilityKey{g.pods[0].Placed().Key, node}
	s, known := p.suitable[key]
	switch {
	case known:
		return s
	case p.fitsWithReplica(g, node) == "":
		s = suitable
	case p.refusal(g, node, func(s *scheduling.Shape) {
		s.CPU = 0
		s.Memory = 0
		s.Disk = 0
		s.Ports = nil
		s.Takes = nil
		s.Anchored = true
		s.Extended = scheduling.Offered(s.Extended)
	}) == "":
		s = crowded
	}
	p.suitable[key] = s
	return s
}
