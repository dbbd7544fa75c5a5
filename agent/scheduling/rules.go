package scheduling

import (
	"fmt"
	"slices"
	"strings"
)

// Rules are what a Pod asks of its node beyond room, and of its neighbours. Most Pods have
// none. They mean what Kubernetes' fields of these names mean.
type Rules struct {
	Affinity    []Term // the node meets one of them; nil: any will do
	Preferred   []PreferredTerm
	Tolerations []Toleration

	Near    []Neighbourhood // Pods that have to be there; the first of them may be the Pod itself
	Apart   []Neighbourhood // Pods that must not be there, neither before nor after
	Liked   []PreferredNeighbourhood
	Spreads []Spread

	key string // tells them from all others
}

// A Term is met by a node that meets all of its conditions. One without conditions is met by none.
type Term struct {
	Labels []Match
	Names  []Match // of the node itself
}

// A PreferredTerm is a term with what it counts.
type PreferredTerm struct {
	Weight int32 // 1 to 100
	Term
}

// NewRules returns the rules as a Shape bears them: nil if they ask for nothing.
func NewRules(r Rules) *Rules {
	if r.Affinity == nil && len(r.Preferred)+len(r.Tolerations) == 0 && !r.social() {
		return nil
	}
	r.key = ""
	r.key = fmt.Sprintf("%+v", r)
	return &r
}

// Excludes tells whether the rules may keep a Pod from where another runs.
func (r *Rules) Excludes() bool {
	return r != nil && (len(r.Apart) > 0 || slices.ContainsFunc(r.Spreads, func(s Spread) bool { return !s.Soft }))
}

func (t *Term) has(n *Node) bool {
	for i := range t.Names {
		m := Match{Key: "name", Op: t.Names[i].Op, Values: t.Names[i].Values}
		if !m.has(map[string]string{"name": n.Name}) {
			return false
		}
	}
	return len(t.Labels)+len(t.Names) > 0 && matchesAll(t.Labels, n.Labels)
}

func (t *Term) String() string {
	var out []string
	for i := range t.Names {
		m := t.Names[i]
		m.Key = "the name"
		out = append(out, m.String())
	}
	if len(t.Labels) > 0 {
		out = append(out, matchText(t.Labels))
	}
	return strings.Join(out, " and ")
}

func (r *Rules) affinity() []Term {
	if r == nil {
		return nil
	}
	return r.Affinity
}

// attracted tells whether a node is one of those that a Pod may run on by its node affinity.
func (r *Rules) attracted(n *Node) bool {
	if r == nil || r.Affinity == nil {
		return true
	}
	for i := range r.Affinity {
		if r.Affinity[i].has(n) {
			return true
		}
	}
	return false
}

func (r *Rules) affinityText() string {
	out := make([]string, len(r.Affinity))
	for i := range r.Affinity {
		out[i] = r.Affinity[i].String()
	}
	return strings.Join(out, ", or ")
}

// selected tells whether a node has the labels that a shape asks for.
func (s *Shape) selected(n *Node) bool {
	for k, want := range s.Selector {
		if have, ok := n.Labels[k]; !ok || have != want {
			return false
		}
	}
	return true
}

// reluctance of a node whose taint asks for others first. It outweighs what a Pod prefers.
const reluctance = 1000

// objections are what speaks against a node that would do: the weights of the preferred terms that
// it does not meet, and taints that ask for other nodes first. Less is better.
func (s *Shape) objections(n *Node) uint16 {
	sum := int32(0)
	for i := range n.Taints {
		if t := &n.Taints[i]; t.Effect == PreferNoSchedule && !s.Rules.tolerates(t) {
			sum += reluctance
		}
	}
	if s.Rules != nil {
		for i := range s.Rules.Preferred {
			if p := &s.Rules.Preferred[i]; !p.has(n) {
				sum += p.Weight
			}
		}
	}
	return uint16(min(sum, 0xffff)) //nolint:gosec // bounded
}
