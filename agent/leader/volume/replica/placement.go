package replica

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/scheduling"
)

// siblings counts the other Pods of the same workloads on each node: the loss of one node should not
// stop several of them.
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

// target returns the node that a group goes to best: one that takes its Pods, with few others of their
// workload, and as many of its copies as possible, so that little is left to send. refused says why there is none.
func (p *pass) target(g *group) (best, refused string) {
	most, siblings := -1, p.siblings(g)
	for _, name := range slices.Sorted(maps.Keys(p.nodes)) {
		n := p.nodes[name]
		if name == g.volumes[0].owner() || !n.ready || n.taken {
			continue
		}
		score, broken := 0, false
		for _, v := range g.volumes {
			for _, c := range v.Copies {
				if c.Node == name && !c.At.IsZero() {
					score++
				}
				broken = broken || c.Node == name && c.Problem != ""
			}
		}
		if broken || best != "" && cmp.Or(cmp.Compare(siblings[best], siblings[name]), cmp.Compare(score, most)) <= 0 {
			continue
		}
		if why := p.fits(g, name); why != "" {
			refused = why
			continue
		}
		best, most = name, score
	}
	if best == "" && refused == "" {
		refused = "there is no other node that takes volumes"
	}
	return best, refused
}

// fits returns why a node does not take the Pods of a group now, or "" if it does.
func (p *pass) fits(g *group, node string) (why string) {
	return p.refusal(g, node, func(*scheduling.Shape) {})
}

// refusal asks the scheduler's algorithm to place the Pods of a group on a node, after relax has
// changed their requirements.
func (p *pass) refusal(g *group, node string, relax func(*scheduling.Shape)) (why string) {
	var asked []scheduling.Pod
	var moved []string
	p.Cache.Lock()
	defer p.Cache.Unlock()
	for _, pod := range g.pods {
		if pod.Finished() || pod.Deleting {
			continue
		}
		shape := *p.Replacement(pod).Shape
		shape.Claims, shape.Pin = nil, node
		relax(&shape)
		asked = append(asked, scheduling.Pod{Key: pod.Placed().Key + "/moved", Shape: &shape, Labels: pod.Neighbour})
		moved = append(moved, pod.Placed().Key)
	}
	p.Cache.View.Without(moved, func() {
		for _, c := range scheduling.Choose(p.Cache.View, asked) {
			if c.Refused != nil && why == "" {
				why = c.Refused.String()
			}
		}
	})
	return why
}

// A suitability says whether the Pods of a group could run on a node.
type suitability int

const (
	excluded suitability = iota // by a selector, affinity or taint
	crowded                     // only if other Pods made room
	suitable
)

// suitabilityTTL is how long a suitability is reused. Every pass needs it for every group, and
// computing it locks the cache.
const suitabilityTTL = 30 * time.Second

type suitabilityKey struct{ pod, node string }

// suitability rates a node for the Pods of a group. A node that is down or cordoned counts as
// suitable, because that says nothing about the Pods.
func (p *pass) suitability(g *group, node string) suitability {
	if n := p.nodes[node]; len(g.pods) == 0 || !n.ready || n.taken {
		return suitable
	}
	key := suitabilityKey{g.pods[0].Placed().Key, node}
	s, known := p.suitable[key]
	switch {
	case known:
		return s
	case p.fits(g, node) == "":
		s = suitable
	case p.refusal(g, node, func(s *scheduling.Shape) { s.CPU, s.Memory, s.Disk, s.Ports, s.Takes = 0, 0, 0, nil, nil }) == "":
		s = crowded
	}
	p.suitable[key] = s
	return s
}
