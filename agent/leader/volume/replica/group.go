package replica

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/place"
)

// Volumes that one Pod uses go together: their data has to be on one node.

// A group is volumes with one owner that go together, and the Pods that use them, wherever those
// are.
type group struct {
	volumes []*volume
	pods    []*cache.Pod
}

func (v *volume) claimName() string {
	return v.Spec.ClaimRef.Namespace + "/" + v.Spec.ClaimRef.Name
}

// together returns the group of a volume. Those that no Pod uses now are one group for each
// namespace and node: some Pod may use them together again.
func (p *pass) together(v *volume) *group {
	p.Cache.Lock()
	defer p.Cache.Unlock()
	users := map[string][]*cache.Pod{} // by claim
	for _, pod := range p.Cache.ByNamespace[v.Spec.ClaimRef.Namespace].Sorted() {
		if pod.Finished() && pod.Node == "" {
			continue
		}
		for _, claim := range pod.Lasting() {
			users[claim] = append(users[claim], pod)
		}
	}
	claims, seen := []string{v.claimName()}, map[*cache.Pod]bool{}
	g := &group{}
	for i := 0; i < len(claims); i++ {
		for _, pod := range users[claims[i]] {
			if seen[pod] {
				continue
			}
			seen[pod] = true
			g.pods = append(g.pods, pod)
			for _, also := range pod.Lasting() {
				if !slices.Contains(claims, also) {
					claims = append(claims, also)
				}
			}
		}
	}
	for _, other := range p.volumes {
		if other.owner() != v.owner() || other.Claim == nil || other.Spec.ClaimRef.Namespace != v.Spec.ClaimRef.Namespace {
			continue
		}
		if slices.Contains(claims, other.claimName()) || len(g.pods) == 0 && len(users[other.claimName()]) == 0 {
			g.volumes = append(g.volumes, other)
		}
	}
	return g
}

// here lists the Pods of a group that the log has on its owner.
func (g *group) here() []*cache.Pod {
	return slices.DeleteFunc(slices.Clone(g.pods), func(p *cache.Pod) bool { return p.Node != g.volumes[0].owner() })
}

// names are the claims of a group, for people.
func (g *group) names() string {
	var out []string
	for _, v := range g.volumes {
		out = append(out, v.claimName())
	}
	return strings.Join(out, ", ")
}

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

// fits says why a node does not take the Pods of a group; empty if it does.
func (p *pass) fits(g *group, node string) (why string) {
	var asked []place.Pod
	var moved []string
	p.Cache.Lock()
	defer p.Cache.Unlock()
	for _, pod := range g.pods {
		if pod.Finished() || pod.Deleting {
			continue
		}
		shape := *p.Replacement(pod).Shape
		shape.Claims, shape.Pin = nil, node
		asked = append(asked, place.Pod{Key: pod.Placed().Key + "/moved", Shape: &shape, Labels: pod.Neighbour})
		moved = append(moved, pod.Placed().Key)
	}
	p.Cache.View.Without(moved, func() {
		for _, c := range place.Choose(p.Cache.View, asked) {
			if c.Refused != nil && why == "" {
				why = c.Refused.String()
			}
		}
	})
	return why
}
