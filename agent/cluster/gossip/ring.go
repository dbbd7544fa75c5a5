package gossip

import (
	"cmp"
	"hash/fnv"
	"slices"
)

// Ring parameters.
const (
	observersPerNode = 4  // fewer in a smaller cluster
	ringWindow       = 64 // successors searched for observers in other failure domains
)

// Ring assigns observers to members. Members are ordered on a circle by the hash of their names,
// and each is watched by some of its successors. Nodes that know the same members and failure
// domains compute the same Ring. Adding or removing a member changes only its neighbors' observers.
// A Ring is immutable.
type Ring struct {
	nodes []ringNode
	index map[string]int
	hash  uint64
}

type ringNode struct {
	name, domain string
	hash         uint64
}

// NewRing returns the ring of the named members. domain returns a member's failure domain, such as
// a zone, or "" if it is unknown. domain may be nil.
func NewRing(names []string, domain func(name string) string) *Ring {
	r := &Ring{nodes: make([]ringNode, 0, len(names)), index: make(map[string]int, len(names))}
	for _, name := range names {
		n := ringNode{name: name, hash: hashString(name)}
		if domain != nil {
			n.domain = domain(name)
		}
		r.nodes = append(r.nodes, n)
	}
	slices.SortFunc(r.nodes, func(a, b ringNode) int {
		return cmp.Or(cmp.Compare(a.hash, b.hash), cmp.Compare(a.name, b.name))
	})
	r.nodes = slices.CompactFunc(r.nodes, func(a, b ringNode) bool { return a.name == b.name })
	for i, n := range r.nodes {
		r.index[n.name] = i
		r.hash = mix(r.hash ^ n.hash ^ mix(hashString(n.domain)))
	}
	return r
}

// Len returns the number of members.
func (r *Ring) Len() int { return len(r.nodes) }

// Has reports whether a node is on the ring.
func (r *Ring) Has(name string) bool {
	_, ok := r.index[name]
	return ok
}

// Hash returns a hash that is equal for rings with the same members and domains.
func (r *Ring) Hash() uint64 { return r.hash }

// Names returns the members in ring order.
func (r *Ring) Names() []string {
	names := make([]string, len(r.nodes))
	for i, n := range r.nodes {
		names[i] = n.name
	}
	return names
}

// Observers returns the min(4, N-1) successors that watch a node, where N is the size of the ring.
// If the nodes' labels allow it, no failure domain holds more than half of the observers. Losing
// one domain then neither hides a node failure nor causes a false alarm.
func (r *Ring) Observers(name string) []string {
	i, ok := r.index[name]
	if !ok {
		return nil
	}
	var picked [observersPerNode]int
	n := r.pickObservers(i, &picked)
	names := make([]string, n)
	for j, at := range picked[:n] {
		names[j] = r.nodes[at].name
	}
	return names
}

// Observes reports whether observer watches the named node.
func (r *Ring) Observes(observer, name string) bool {
	i, ok := r.index[name]
	o, found := r.index[observer]
	if !ok || !found {
		return false
	}
	var picked [observersPerNode]int
	return slices.Contains(picked[:r.pickObservers(i, &picked)], o)
}

// Observed returns the nodes that the named node watches.
func (r *Ring) Observed(name string) []string {
	self, ok := r.index[name]
	if !ok {
		return nil
	}
	var names []string
	var picked [observersPerNode]int
	for back := 1; back <= min(ringWindow, len(r.nodes)-1); back++ {
		i := (self - back + len(r.nodes)) % len(r.nodes)
		if slices.Contains(picked[:r.pickObservers(i, &picked)], self) {
			names = append(names, r.nodes[i].name)
		}
	}
	return names
}

// pickObservers stores the positions of the observers of position i in picked, and returns their
// number.
func (r *Ring) pickObservers(i int, picked *[observersPerNode]int) int {
	others := len(r.nodes) - 1
	want := min(observersPerNode, others)
	maxPerDomain := (want + 1) / 2
	n := 0
	for step := 1; step <= min(ringWindow, others) && n < want; step++ {
		at := (i + step) % len(r.nodes)
		domain := r.nodes[at].domain
		same := 0
		for _, p := range picked[:n] {
			if domain != "" && r.nodes[p].domain == domain {
				same++
			}
		}
		if same < maxPerDomain {
			picked[n] = at
			n++
		}
	}
	for step := 1; n < want; step++ { // too few domains: take the nearest remaining nodes
		if at := (i + step) % len(r.nodes); !slices.Contains(picked[:n], at) {
			picked[n] = at
			n++
		}
	}
	return n
}

func hashString(s string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(s))
	return mix(h.Sum64())
}

// mix scrambles the bits of a hash. With FNV alone, similar names such as "n1" and "n2" would be
// neighbors on the ring and would watch each other.
func mix(x uint64) uint64 {
	x ^= x >> 30
	x *= 0xbf58476d1ce4e5b9
	x ^= x >> 27
	x *= 0x94d049bb133111eb
	return x ^ x>>31
}
