package scheduling

import (
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
)

// Labels are the Pod labels that inter-Pod rules match. A View caches data in a Labels value, so
// identical Pods should share one value. Callers must not modify it.
type Labels struct {
	Namespace string
	Set       map[string]string

	cachedText string   // cached result of text
	epoch      uint64   // epoch of the view for which groups is valid
	checked    int      // number of that view's groups that were checked
	groups     []*group // the checked groups that select the Pod
}

// text returns a string that uniquely identifies the labels.
func (l *Labels) text() string {
	if l.cachedText == "" {
		l.cachedText = l.Namespace + "/" + formatLabels(l.Set)
	}
	return l.cachedText
}

// Peers selects the Pods that a rule applies to.
type Peers struct {
	Namespaces []string // selected in addition to ByLabels; if neither is set, the Pod's own namespace is selected
	ByLabels   bool     // also select the namespaces whose labels match In
	In         []Match
	MatchNone  bool     // the selector is nil and matches nothing
	Labels     []Match  // Pod label selector
	Same       []string // keys whose values must equal those of the rule's Pod
	Differ     []string // keys whose values must differ from those of the rule's Pod
}

// AffinityTerm selects the Pods in the same topology domain, such as a node or a zone.
type AffinityTerm struct {
	Topology string // the node label that defines the domains
	Peers    Peers
}

// WeightedAffinityTerm is a term with a weight. A negative weight means anti-affinity.
type WeightedAffinityTerm struct {
	Weight int32
	AffinityTerm
}

// Spread is a topology spread constraint. It bounds how many more Pods a domain may have than the
// domain with the fewest.
type Spread struct {
	AffinityTerm
	MaxSkew    int32
	MinDomains int32 // with fewer domains, the minimum counts as 0
	Soft       bool  // a preference that never blocks a Pod
	AllNodes   bool  // count nodes that the Pod's node affinity excludes
	Tolerated  bool  // do not count nodes with taints that the Pod does not tolerate
}

// selection is a Peers value resolved for one Pod.
type selection struct {
	namespaces []string
	byLabels   bool
	in         []Match
	labels     []Match
}

// resolve returns the selection for a Pod with the labels own. It returns false if the selection
// matches nothing.
func (p *Peers) resolve(own *Labels) (selection, bool) {
	s := selection{namespaces: p.Namespaces, byLabels: p.ByLabels, in: p.In, labels: slices.Clip(p.Labels)}
	if len(p.Namespaces) == 0 && !p.ByLabels {
		s.namespaces = []string{own.Namespace}
	}
	for _, key := range p.Same {
		if value, ok := own.Set[key]; ok {
			s.labels = append(s.labels, Match{Key: key, Op: In, Values: []string{value}})
		}
	}
	for _, key := range p.Differ {
		if value, ok := own.Set[key]; ok {
			s.labels = append(s.labels, Match{Key: key, Op: NotIn, Values: []string{value}})
		}
	}
	return s, !p.MatchNone
}

func (s *selection) matches(v *View, l *Labels) bool {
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

// group is the set of placed Pods that one rule selects, counted by node.
type group struct {
	number          int         // index in the view's groups; -1 if it selects no Pod
	all             []selection // a member must match all of these selections
	skipTerminating bool        // terminating Pods do not count
	unblocks        bool        // a new member may make a rejected Pod fit
	counts          []int32     // by slot
	holders         []*holders
}

// holders counts the placed Pods that have the same rule about a group. The rule either excludes
// the group's Pods from the holder's domain, or prefers them to be inside or outside that domain.
type holders struct {
	topology string
	weight   int32   // preference weight, negative for anti-affinity; 0 for required anti-affinity
	counts   []int32 // by slot
	total    int32
}

func add(to *[]int32, slot, delta int32) {
	if int(slot) >= len(*to) {
		*to = append(*to, make([]int32, int(slot)+1-len(*to))...)
	}
	(*to)[slot] += delta
}

func (g *group) matches(v *View, l *Labels) bool {
	return !slices.ContainsFunc(g.all, func(s selection) bool { return !s.matches(v, l) })
}

func (g *group) String() string {
	out := make([]string, len(g.all))
	for i := range g.all {
		out[i] = g.all[i].String()
	}
	return strings.Join(out, " and ")
}

// neighbors holds the groups that a view counts. A group is created by the first rule that needs
// it. All groups are rebuilt once most of them are likely to be unused.
type neighbors struct {
	namespaces    map[string]map[string]string // namespace labels, by name
	epoch         uint64                       // distinguishes these groups from earlier ones and those of other views
	groups        []*group
	byKey         map[string]*group
	rules         map[ruleKey]*boundRules
	numExcluding  int // required anti-affinity rules of placed Pods
	numPreferring int // weighted rules of placed Pods
	liveRules     int // number of rules after the last rebuild
	counted       int // groups from this index on are not counted yet; see [View.countNew]
}

var epochs atomic.Uint64

type ruleKey struct {
	rules  *Rules
	labels *Labels
}

// boundRules holds the groups that a Pod's inter-Pod rules select.
type boundRules struct {
	near      *group // Pods that match all required affinity terms, as in Kubernetes
	apart     []*group
	preferred []*group
	spread    []*group
	holds     []*holders // the holders that the Pod joins once it is placed
}

func (r *Rules) hasPeerRules() bool {
	return r != nil && len(r.Near)+len(r.Apart)+len(r.Weighted)+len(r.Spreads) > 0
}

// affectsOthers reports whether the rules of a placed Pod affect the placement of other Pods.
func (r *Rules) affectsOthers() bool { return r != nil && len(r.Near)+len(r.Apart)+len(r.Weighted) > 0 }

// hardAffinityWeight is the weight of a placed Pod's required affinity for the Pods that it
// selects. It equals the default of Kubernetes' hardPodAffinityWeight.
const hardAffinityWeight = 1

// PutNamespace sets a namespace's labels. nil removes the namespace.
func (v *View) PutNamespace(name string, labels map[string]string) {
	v.namespaces[name] = labels
	if labels == nil {
		delete(v.namespaces, name)
	}
	if slices.ContainsFunc(v.groups, func(g *group) bool {
		return slices.ContainsFunc(g.all, func(s selection) bool { return s.byLabels })
	}) {
		v.regroup()
		v.generation++
	}
}

// regroup drops all groups except those that the rules of placed Pods need, and recounts the
// members of those groups.
func (v *View) regroup() {
	v.epoch = epochs.Add(1)
	v.groups = nil
	v.byKey = map[string]*group{}
	v.rules = map[ruleKey]*boundRules{}
	v.numExcluding = 0
	v.numPreferring = 0
	v.counted = 0
	for _, pod := range v.pods {
		if pod.rules.affectsOthers() && pod.labels != nil {
			v.bind(pod.rules, pod.labels)
		}
	}
	v.counted = len(v.groups)
	for _, pod := range v.pods {
		v.updateGroups(&pod, 1)
	}
	v.liveRules = len(v.rules)
}

// compact rebuilds the groups once most are unused. It must not be called during a pass.
func (v *View) compact() {
	if len(v.rules) > 2*v.liveRules+256 {
		v.regroup()
	}
}

// bind returns the groups that a Pod's rules select. It does not count the members of new groups;
// see [View.countNew].
func (v *View) bind(r *Rules, l *Labels) *boundRules {
	key := ruleKey{r, l}
	if b := v.rules[key]; b != nil {
		return b
	}
	b := &boundRules{}
	if len(r.Near) > 0 {
		all := make([]*Peers, len(r.Near))
		for i := range r.Near {
			all[i] = &r.Near[i].Peers
			b.hold(v.group(l, false, all[i]), r.Near[i].Topology, hardAffinityWeight)
		}
		b.near = v.group(l, false, all...)
		b.near.unblocks = true
	}
	for i := range r.Apart {
		g := v.group(l, false, &r.Apart[i].Peers)
		b.apart = append(b.apart, g)
		b.hold(g, r.Apart[i].Topology, 0)
	}
	for i := range r.Weighted {
		g := v.group(l, false, &r.Weighted[i].Peers)
		b.preferred = append(b.preferred, g)
		if weight := r.Weighted[i].Weight; weight != 0 {
			b.hold(g, r.Weighted[i].Topology, weight)
		}
	}
	for i := range r.Spreads {
		g := v.group(l, true, &r.Spreads[i].Peers)
		g.unblocks = g.unblocks || !r.Spreads[i].Soft
		b.spread = append(b.spread, g)
	}
	v.rules[key] = b
	return b
}

// hold registers the Pod as a holder of a rule about g.
func (b *boundRules) hold(g *group, topology string, weight int32) {
	if g.number < 0 {
		return
	}
	i := slices.IndexFunc(g.holders, func(h *holders) bool { return h.topology == topology && h.weight == weight })
	if i < 0 {
		i = len(g.holders)
		g.holders = append(g.holders, &holders{topology: topology, weight: weight})
	}
	b.holds = append(b.holds, g.holders[i])
}

// preferred reports whether a placed Pod has a preference about Pods with the given labels.
func (v *View) preferred(l *Labels) bool {
	return v.numPreferring > 0 && slices.ContainsFunc(v.groupsOf(l), func(g *group) bool {
		return slices.ContainsFunc(g.holders, func(h *holders) bool { return h.weight != 0 && h.total > 0 })
	})
}

// group returns the group of the Pods that match all of the given peers.
func (v *View) group(own *Labels, skipTerminating bool, all ...*Peers) *group {
	g := &group{number: -1, skipTerminating: skipTerminating}
	matchNone := false
	for _, p := range all {
		s, matchesAny := p.resolve(own)
		g.all = append(g.all, s)
		matchNone = matchNone || !matchesAny
	}
	key := fmt.Sprintf("%v %v %+v", skipTerminating, matchNone, g.all)
	if existing := v.byKey[key]; existing != nil {
		return existing
	}
	v.byKey[key] = g
	if matchNone {
		return g // not in v.groups, so no Pod ever joins it
	}
	g.number = len(v.groups)
	v.groups = append(v.groups, g)
	return g
}

// countNew counts the placed Pods in all groups that bind has added, in a single scan.
func (v *View) countNew() {
	if v.counted == len(v.groups) {
		return
	}
	for _, pod := range v.pods {
		groups := v.groupsOf(pod.labels)
		for i := len(groups) - 1; i >= 0 && groups[i].number >= v.counted; i-- {
			if !groups[i].skipTerminating || !pod.terminating {
				add(&groups[i].counts, pod.slot, 1)
			}
		}
	}
	v.counted = len(v.groups)
}

// groupsOf returns the groups that select Pods with the given labels.
func (v *View) groupsOf(l *Labels) []*group {
	if l == nil {
		return nil
	}
	if l.epoch != v.epoch {
		l.epoch = v.epoch
		l.checked = 0
		l.groups = nil
	}
	for ; l.checked < len(v.groups); l.checked++ {
		if g := v.groups[l.checked]; g.matches(v, l) {
			l.groups = append(l.groups, g)
		}
	}
	return l.groups
}

// updateGroups adds delta to the counts of a Pod's groups, and reports whether the change may make
// another Pod fit. It skips new groups, which [View.countNew] counts.
func (v *View) updateGroups(pod *placed, delta int32) (unblocks bool) {
	if len(v.groups) == 0 || pod.labels == nil {
		return false
	}
	for _, g := range v.groupsOf(pod.labels) {
		if !g.skipTerminating || !pod.terminating {
			if g.number < v.counted {
				add(&g.counts, pod.slot, delta)
			}
			unblocks = unblocks || g.unblocks
		}
	}
	if pod.rules.affectsOthers() {
		for _, h := range v.bind(pod.rules, pod.labels).holds {
			add(&h.counts, pod.slot, delta)
			h.total += delta
			if h.weight == 0 {
				v.numExcluding += int(delta)
			} else {
				v.numPreferring += int(delta)
			}
		}
	}
	return unblocks
}
