package scheduling

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
)

// Labels are what others go by who want a Pod near them, or away. A View keeps notes in them, so
// Pods that are alike share one, and nobody may change them.
type Labels struct {
	Namespace string
	Set       map[string]string

	line   string   // that tells them from all others
	epoch  uint64   // of some view's groups when
	seen   int      // so many of them had been looked at, and
	groups []*group // those select the Pod
}

// text tells labels from all others.
func (l *Labels) text() string {
	if l.line == "" {
		l.line = l.Namespace + "/" + labels(l.Set)
	}
	return l.line
}

// Peers are the Pods that a rule is about.
type Peers struct {
	Namespaces []string // with ByLabels: beside those; both absent: the one of the Pod that has the rule
	ByLabels   bool     // namespaces with these labels count
	In         []Match
	Nobody     bool     // there was no selector, which finds none
	Labels     []Match  // of the Pods
	Same       []string // labels of which they have the value that the Pod with the rule has
	Differ     []string // and of which they have another
}

// A Neighbourhood is the Pods that a rule is about, in the part of the cluster that a label of nodes
// makes out: a node, a zone.
type Neighbourhood struct {
	Topology string // the label
	Peers    Peers
}

// A PreferredNeighbourhood is one with what it counts, less than 0 for one to keep away from.
type PreferredNeighbourhood struct {
	Weight int32
	Neighbourhood
}

// A Spread bounds how many more Pods one part of the cluster has than the one with the fewest.
type Spread struct {
	Neighbourhood
	MaxSkew    int32
	MinDomains int32 // with fewer parts the fewest count as 0
	Soft       bool  // others are taken first, but it keeps no Pod waiting
	AllNodes   bool  // nodes count that the Pod's node affinity rules out
	Tolerated  bool  // nodes do not count whose taints rule the Pod out
}

// selection is Peers as they are for one Pod.
type selection struct {
	namespaces []string
	byLabels   bool
	in         []Match
	labels     []Match
}

// of returns whom a rule of a Pod with these labels is about, and false if that is nobody.
func (p *Peers) of(own *Labels) (selection, bool) {
	s := selection{namespaces: p.Namespaces, byLabels: p.ByLabels, in: p.In, labels: slices.Clip(p.Labels)}
	if len(p.Namespaces) == 0 && !p.ByLabels {
		s.namespaces = []string{own.Namespace}
	}
	for _, key := range p.Same {
		if value, there := own.Set[key]; there {
			s.labels = append(s.labels, Match{Key: key, Op: In, Values: []string{value}})
		}
	}
	for _, key := range p.Differ {
		if value, there := own.Set[key]; there {
			s.labels = append(s.labels, Match{Key: key, Op: NotIn, Values: []string{value}})
		}
	}
	return s, !p.Nobody
}

func (s *selection) has(v *View, l *Labels) bool {
	if !slices.Contains(s.namespaces, l.Namespace) && !(s.byLabels && matchesAll(s.in, v.namespaces[l.Namespace])) {
		return false
	}
	return matchesAll(s.labels, l.Set)
}

func (s *selection) String() string {
	text := "any Pod"
	if len(s.labels) > 0 {
		text = "Pods with " + matchText(s.labels)
	}
	return text
}

// A group is the placed Pods that one rule selects, counted by node.
type group struct {
	number  int         // among those of the view; -1: it selects no Pod
	all     []selection // a Pod is in all of them
	staying bool        // Pods that are being stopped do not count
	wanted  bool        // another Pod there may let one fit that was refused
	on      []int32     // by slot
	holders []*holders
}

// holders are placed Pods with one rule about those of a group: they keep them out of their part of the
// cluster, or prefer them there or elsewhere.
type holders struct {
	topology string
	weight   int32   // of a preference, less than 0 for one against the group; 0: they keep it out
	on       []int32 // by slot
	total    int32
}

func add(to *[]int32, slot, by int32) {
	if int(slot) >= len(*to) {
		*to = append(*to, make([]int32, int(slot)+1-len(*to))...)
	}
	(*to)[slot] += by
}

func (g *group) has(v *View, l *Labels) bool {
	return !slices.ContainsFunc(g.all, func(s selection) bool { return !s.has(v, l) })
}

func (g *group) String() string {
	out := make([]string, len(g.all))
	for i := range g.all {
		out[i] = g.all[i].String()
	}
	return strings.Join(out, " and ")
}

// neighbours are the groups that a view counts. They begin with the first rule that asks for one, and
// are forgotten when few of them can be of use still.
type neighbours struct {
	namespaces map[string]map[string]string // labels, by name
	epoch      uint64                       // tells these groups from forgotten ones and those of other views
	groups     []*group
	byKey      map[string]*group
	rules      map[ruleKey]*bound
	repellers  int // how often a placed Pod keeps others away
	preferrers int // and how often one has a preference about others
	kept       int // rules, when they were last forgotten
	counted    int // groups; those after them are to be counted, see [View.countNew]
}

var epochs atomic.Uint64

type ruleKey struct {
	rules  *Rules
	labels *Labels
}

// bound are the rules of a Pod about others, with the groups that they are about.
type bound struct {
	near   *group // of Pods that meet all required rules at once, as Kubernetes has it
	apart  []*group
	liked  []*group
	spread []*group
	holds  []*holders // that the Pod is one of once it is placed
}

func (r *Rules) social() bool {
	return r != nil && len(r.Near)+len(r.Apart)+len(r.Liked)+len(r.Spreads) > 0
}

// holds tells whether the rules of a placed Pod bear on where others go.
func (r *Rules) holds() bool { return r != nil && len(r.Near)+len(r.Apart)+len(r.Liked) > 0 }

// nearWeight is what the required affinity of a placed Pod counts for the Pods that it is about, as
// Kubernetes' hardPodAffinityWeight does by default.
const nearWeight = 1

// PutNamespace says which labels a namespace has; nil: it is gone.
func (v *View) PutNamespace(name string, labels map[string]string) {
	if v.namespaces[name] = labels; labels == nil {
		delete(v.namespaces, name)
	}
	if slices.ContainsFunc(v.groups, func(g *group) bool {
		return slices.ContainsFunc(g.all, func(s selection) bool { return s.byLabels })
	}) {
		v.regroup()
		v.gained++
	}
}

// regroup forgets all groups but those of placed Pods whose rules bear on others, and counts anew.
func (v *View) regroup() {
	v.epoch = epochs.Add(1)
	v.groups, v.byKey, v.rules = nil, map[string]*group{}, map[ruleKey]*bound{}
	v.repellers, v.preferrers, v.counted = 0, 0, 0
	for _, at := range v.pods {
		if at.rules.holds() && at.labels != nil {
			v.bind(at.rules, at.labels)
		}
	}
	v.counted = len(v.groups)
	for _, at := range v.pods {
		v.meet(&at, 1)
	}
	v.kept = len(v.rules)
}

// tidy forgets groups once most belong to nobody. It is not for the middle of a pass.
func (v *View) tidy() {
	if len(v.rules) > 2*v.kept+256 {
		v.regroup()
	}
}

// bind finds the groups that the rules of a Pod are about. New ones are yet to be counted.
func (v *View) bind(r *Rules, l *Labels) *bound {
	key := ruleKey{r, l}
	if b := v.rules[key]; b != nil {
		return b
	}
	b := &bound{}
	if len(r.Near) > 0 {
		all := make([]*Peers, len(r.Near))
		for i := range r.Near {
			all[i] = &r.Near[i].Peers
			b.hold(v.group(l, false, all[i]), r.Near[i].Topology, nearWeight)
		}
		b.near = v.group(l, false, all...)
		b.near.wanted = true
	}
	for i := range r.Apart {
		g := v.group(l, false, &r.Apart[i].Peers)
		b.apart = append(b.apart, g)
		b.hold(g, r.Apart[i].Topology, 0)
	}
	for i := range r.Liked {
		g := v.group(l, false, &r.Liked[i].Peers)
		b.liked = append(b.liked, g)
		if weight := r.Liked[i].Weight; weight != 0 {
			b.hold(g, r.Liked[i].Topology, weight)
		}
	}
	for i := range r.Spreads {
		g := v.group(l, true, &r.Spreads[i].Peers)
		g.wanted = g.wanted || !r.Spreads[i].Soft
		b.spread = append(b.spread, g)
	}
	v.rules[key] = b
	return b
}

// hold makes the Pod one of the holders of a rule about a group.
func (b *bound) hold(g *group, topology string, weight int32) {
	if g.number < 0 {
		return
	}
	i := slices.IndexFunc(g.holders, func(h *holders) bool { return h.topology == topology && h.weight == weight })
	if i < 0 {
		i, g.holders = len(g.holders), append(g.holders, &holders{topology: topology, weight: weight})
	}
	b.holds = append(b.holds, g.holders[i])
}

// preferred tells whether a placed Pod has a preference about Pods with these labels.
func (v *View) preferred(l *Labels) bool {
	return v.preferrers > 0 && slices.ContainsFunc(v.groupsOf(l), func(g *group) bool {
		return slices.ContainsFunc(g.holders, func(h *holders) bool { return h.weight != 0 && h.total > 0 })
	})
}

// group returns the one of Pods that all of the peers are about.
func (v *View) group(own *Labels, staying bool, all ...*Peers) *group {
	g := &group{number: -1, staying: staying}
	nobody := false
	for _, p := range all {
		s, some := p.of(own)
		g.all = append(g.all, s)
		nobody = nobody || !some
	}
	key := fmt.Sprintf("%v %v %+v", staying, nobody, g.all)
	if have := v.byKey[key]; have != nil {
		return have
	}
	v.byKey[key] = g
	if nobody {
		return g // which no Pod is ever looked up in
	}
	g.number = len(v.groups)
	v.groups = append(v.groups, g)
	return g
}

// countNew counts the placed Pods of the groups that bind has added, all in one go.
func (v *View) countNew() {
	if v.counted == len(v.groups) {
		return
	}
	for _, at := range v.pods {
		in := v.groupsOf(at.labels)
		for i := len(in) - 1; i >= 0 && in[i].number >= v.counted; i-- {
			if !in[i].staying || !at.leaving {
				add(&in[i].on, at.slot, 1)
			}
		}
	}
	v.counted = len(v.groups)
}

// groupsOf returns the groups that Pods with these labels are in.
func (v *View) groupsOf(l *Labels) []*group {
	if l == nil {
		return nil
	}
	if l.epoch != v.epoch {
		l.epoch, l.seen, l.groups = v.epoch, 0, nil
	}
	for ; l.seen < len(v.groups); l.seen++ {
		if g := v.groups[l.seen]; g.has(v, l) {
			l.groups = append(l.groups, g)
		}
	}
	return l.groups
}

// meet counts a Pod in the groups that it is in, and tells whether another may fit for that. New groups
// are left to [View.countNew].
func (v *View) meet(at *placed, by int32) (wanted bool) {
	if len(v.groups) == 0 || at.labels == nil {
		return false
	}
	for _, g := range v.groupsOf(at.labels) {
		if !g.staying || !at.leaving {
			if g.number < v.counted {
				add(&g.on, at.slot, by)
			}
			wanted = wanted || g.wanted
		}
	}
	if at.rules.holds() {
		for _, h := range v.bind(at.rules, at.labels).holds {
			add(&h.on, at.slot, by)
			h.total += by
			if h.weight == 0 {
				v.repellers += int(by)
			} else {
				v.preferrers += int(by)
			}
		}
	}
	return wanted
}
