package scheduling

import (
	"fmt"
	"slices"
	"strings"
)

// Rules holds a Pod's affinities, tolerations and spread constraints. Most Pods have none. They
// have the semantics of the corresponding Kubernetes fields.
type Rules struct {
	Affinity    []Term // the node must match one term; nil matches any node
	Preferred   []PreferredTerm
	Tolerations []Toleration

	Near     []AffinityTerm // required Pod affinity; the first Pod of a group may match its own term
	Apart    []AffinityTerm // required Pod anti-affinity; also applies to Pods that are placed later
	Weighted []WeightedAffinityTerm
	Spreads  []Spread

	key string // uniquely identifies the rules
}

// Term matches a node that satisfies all of its requirements. An empty term matches no node.
type Term struct {
	Labels []Match
	Names  []Match // requirements on the node's name
}

// PreferredTerm is a Term with a weight.
type PreferredTerm struct {
	Weight int32 // 1 to 100
	Term
}

// NewRules returns r in the form that a Shape holds, or nil if r is empty.
func NewRules(r Rules) *Rules {
	if r.Affinity == nil && len(r.Preferred)+len(r.Tolerations) == 0 && !r.hasPeerRules() {
		return nil
	}
	r.key = ""
	r.key = fmt.Sprintf("%+v", r)
	return &r
}

// Excludes reports whether the rules can exclude a Pod from a node because of other Pods.
func (r *Rules) Excludes() bool {
	return r != nil && (len(r.Apart) > 0 || slices.ContainsFunc(r.Spreads, func(s Spread) bool { return !s.Soft }))
}

func (t *Term) matches(n *Node) bool {
	for i := range t.Names {
		m := Match{Key: "name", Op: t.Names[i].Op, Values: t.Names[i].Values}
		if !m.matches(map[string]string{"name": n.Name}) {
			return false
		}
	}
	return len(t.Labels)+len(t.Names) > 0 && matchesAll(t.Labels, n.Labels)
}

func (t *Term) String() string {
	var out []string
	for i := range t.Names {
		m := t.Names[i]
		m.Key = "name"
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

// matchesAffinity reports whether a node satisfies the required node affinity.
func (r *Rules) matchesAffinity(n *Node) bool {
	if r == nil || r.Affinity == nil {
		return true
	}
	for i := range r.Affinity {
		if r.Affinity[i].matches(n) {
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

// matchesSelector reports whether a node has the labels in the shape's selector.
func (s *Shape) matchesSelector(n *Node) bool {
	for k, want := range s.Selector {
		if got, ok := n.Labels[k]; !ok || got != want {
			return false
		}
	}
	return true
}

// taintPenalty is the penalty for an untolerated PreferNoSchedule taint. It outweighs the Pod's
// preferences.
const taintPenalty = 1000

// penalty scores a feasible node; lower is better. The score adds up the weights of the preferred
// terms that the node does not match, and taintPenalty for each PreferNoSchedule taint that the
// shape does not tolerate.
func (s *Shape) penalty(n *Node) uint16 {
	sum := int32(0)
	for i := range n.Taints {
		if t := &n.Taints[i]; t.Effect == PreferNoSchedule && !s.Rules.tolerates(t) {
			sum += taintPenalty
		}
	}
	if s.Rules != nil {
		for i := range s.Rules.Preferred {
			if p := &s.Rules.Preferred[i]; !p.matches(n) {
				sum += p.Weight
			}
		}
	}
	return uint16(min(sum, 0xffff))
}
