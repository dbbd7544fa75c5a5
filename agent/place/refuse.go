package place

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"
)

// A Filter is a reason for which a node cannot take a Pod.
type Filter int

// The filters, in the order in which a node that fails several is counted.
const (
	Absent Filter = iota // no node has what the Pod asks for
	NotReady
	Cordoned
	Unfit
	Leaving
	Flapping  // the node comes and goes
	Pinned    // the Pod must be on another node
	Unranked  // there is no such class of priority
	Tainted   // the node has a taint that the Pod does not tolerate
	Unclaimed // a claim of the Pod's is missing, or cannot be used now
	Elsewhere // the data of a claim is on another node
	Selector  // the node lacks labels
	Affinity  // the Pod's node affinity asks for others
	Users     // the node has no users for Pods
	Ports     // the node's ports are taken
	InUse     // another Pod has a claim that one at a time may use
	Near      // no Pod is there that it has to be near
	Apart     // Pods are there that it has to keep away from
	Repelled  // Pods are there that keep away from it
	Unspread  // the node lacks a label by which the Pod is spread
	Skewed    // its spread has too many Pods there already
	PodCount  // the node has its number of Pods
	CPU
	Memory
	Disk
	Space // too little disk for the volumes that are made for the Pod
	filters
)

// A Reason is how many nodes a filter refused.
type Reason struct {
	Filter Filter
	Nodes  int
	Detail string // "needs 4Gi, most free 1.2Gi on n2", or empty
}

// A Refusal says why no node can take a Pod.
type Refusal struct {
	Nodes   int      // that were looked at
	Reasons []Reason // the most frequent first; every node counts once
	// Change is the smallest change that would make the Pod fit, or empty
	// when no single one would.
	Change string
	// Outlook says what preemption does for the Pod, nil where it was not asked.
	Outlook *Outlook
}

// Has tells whether a filter refused some node.
func (r *Refusal) Has(f Filter) bool {
	return slices.ContainsFunc(r.Reasons, func(one Reason) bool { return one.Filter == f })
}

// String says it in a line: "0/3 nodes fit: 2 too little memory (needs 4Gi,
// most free 1.2Gi on n2), 1 cordoned; uncordon n3 to make room".
func (r *Refusal) String() string {
	if r.Has(OverQuota) || r.Has(OutOfRange) {
		return r.Reasons[0].Detail
	}
	if r.Nodes == 0 {
		return "no node has joined yet"
	}
	var b strings.Builder
	fmt.Fprintf(&b, "0/%d nodes fit: ", r.Nodes)
	for i, reason := range r.Reasons {
		if i > 0 {
			b.WriteString(", ")
		}
		fmt.Fprintf(&b, "%d %s", reason.Nodes, reason.Filter)
		if reason.Detail != "" {
			fmt.Fprintf(&b, " (%s)", reason.Detail)
		}
	}
	if r.Change != "" {
		b.WriteString("; " + r.Change)
	}
	return b.String()
}

func (f Filter) String() string {
	return [...]string{
		"lacking what it asks for", "not ready", "cordoned", "short of something or failing", "going down", "coming and going", "not the node it is pinned to", "unable to tell its priority", "with a taint", "unable to serve its claim", "without its data", "without its labels", "outside its node affinity", "without user namespaces",
		"with its ports taken", "with its claim in use",
		"away from the Pods that it must be near", "beside Pods that it must keep away from", "beside Pods that keep away from it", "without a label that its Pods are spread by", "with too many of its Pods for their spread", "full of Pods", "too little cpu", "too little memory", "too little disk", "without disk for its new volume",
	}[f]
}

type filterSet uint32

func (s filterSet) has(f Filter) bool { return s&(1<<f) != 0 }

func (s filterSet) firstIs(f Filter) bool { return s != 0 && s.first() == f }

func (s filterSet) first() Filter { return Filter(bits.TrailingZeros32(uint32(s))) }

func (s filterSet) only(allowed ...Filter) bool {
	for _, f := range allowed {
		s &^= 1 << f
	}
	return s == 0
}

// suits applies the filters that no placement changes.
func (v *View) suits(n *node, s *Shape) filterSet {
	return v.suitsLabelsAside(n, s) | s.byLabels(&n.Node)
}

func (v *View) suitsLabelsAside(n *node, s *Shape) filterSet {
	var failed filterSet
	if s.Absent != "" {
		failed |= 1 << Absent
	}
	if !n.Ready {
		failed |= 1 << NotReady
	}
	if n.Cordoned && (n.Drained && s.Pin == "" || !s.tolerates(TaintUnschedulable)) {
		failed |= 1 << Cordoned
	}
	if (n.Unfit || n.Slow && v.slow <= v.sound) && !s.tolerates("node.kubernetes.io/disk-pressure", "node.kubernetes.io/memory-pressure", "node.kubernetes.io/pid-pressure") {
		failed |= 1 << Unfit
	}
	if n.Leaving {
		failed |= 1 << Leaving
	}
	if n.Flapping && !v.anchored(n, s) && !s.tolerates("node.kubernetes.io/not-ready") {
		failed |= 1 << Flapping
	}
	if s.Pin != "" && s.Pin != n.Name {
		failed |= 1 << Pinned
	}
	if _, known := v.Priority(s); !known {
		failed |= 1 << Unranked
	}
	if len(n.Taints) > 0 && s.repelled(&n.Node) != nil {
		failed |= 1 << Tainted
	}
	failed |= v.claimed(n, s)
	if s.Users && !n.Users {
		failed |= 1 << Users
	}
	return failed
}

// byLabels applies the filters that look at the labels and the name of a node alone.
func (s *Shape) byLabels(n *Node) (failed filterSet) {
	if !s.selected(n) {
		failed |= 1 << Selector
	}
	if !s.Rules.attracted(n) {
		failed |= 1 << Affinity
	}
	return failed
}

// room applies the filters that placements do change. chooser.fits is the same
// in a hurry.
func (v *View) room(i int32, s *Shape) filterSet {
	var failed filterSet
	at := &v.slots[i]
	if v.nodes[i].taken(s.Ports) {
		failed |= 1 << Ports
	}
	if v.inUse(s.Claims) {
		failed |= 1 << InUse
	}
	if at.pods < 1 {
		failed |= 1 << PodCount
	}
	if s.CPU > max(at.cpu, 0) {
		failed |= 1 << CPU
	}
	if s.Memory > max(at.memory, 0) {
		failed |= 1 << Memory
	}
	if s.Disk > max(at.disk, 0) {
		failed |= 1 << Disk
	}
	if s.fresh > 0 && s.fresh > v.space(i) {
		failed |= 1 << Space
	}
	return failed
}

// refuse explains why no node takes a Pod of the class at hand.
func (c *chooser) refuse() *Refusal {
	v, s := c.view, c.shape.Shape
	r := &Refusal{}
	var counts [filters]int
	change := easiest{view: v, shape: s}
	var free [filters]most
	for i := range v.nodes {
		n := &v.nodes[i]
		if !n.known {
			continue
		}
		r.Nodes++
		at := &v.slots[i]
		failed := v.suits(n, s) | v.room(int32(i), s) | c.limits.failed(int32(i))
		change.consider(int32(i), failed)
		for f := range filters {
			if !failed.has(f) {
				continue
			}
			f = s.worst(at, f, failed)
			counts[f]++
			if left, _, measured := s.amounts(at, f); measured {
				free[f].see(max(left, 0), n.Name)
			}
			if f == Space {
				free[f].see(max(v.space(int32(i)), 0), n.Name)
			}
			break
		}
	}
	r.Reasons = v.reasons(s, counts, free)
	for i := range r.Reasons {
		if f := r.Reasons[i].Filter; f >= Near && f <= Skewed {
			r.Reasons[i].Detail = c.limits.detail(f, c.pods[c.at].Labels)
		} else if f == InUse {
			r.Reasons[i].Detail = v.inUseDetail(c.pods[c.at])
		}
	}
	slices.SortStableFunc(r.Reasons, func(a, b Reason) int { return cmp.Compare(b.Nodes, a.Nodes) })
	r.Change = change.String()
	if r.Has(Selector) || r.Has(Affinity) {
		r.Change = cmp.Or(v.misspelt(s), r.Change)
	}
	return r
}

// amounts are what is left of what a filter measures, and what the shape needs.
func (s *Shape) amounts(at *slot, f Filter) (left, need int64, measured bool) {
	switch f {
	case CPU:
		return at.cpu, s.CPU, true
	case Memory:
		return at.memory, s.Memory, true
	case Disk:
		return at.disk, s.Disk, true
	}
	return 0, 0, false
}

// worst is, of several shortages, the greatest one: it alone is told.
func (s *Shape) worst(at *slot, first Filter, failed filterSet) Filter {
	worst, most := first, 0.0
	for _, f := range []Filter{CPU, Memory, Disk} {
		left, need, _ := s.amounts(at, f)
		if lack := short(left, need); first >= CPU && failed.has(f) && lack > most {
			worst, most = f, lack
		}
	}
	return worst
}

// reasons tells the counts, with what would have been needed.
func (v *View) reasons(s *Shape, counts [filters]int, free [filters]most) (out []Reason) {
	for f, nodes := range counts {
		if nodes == 0 {
			continue
		}
		reason := Reason{Filter: Filter(f), Nodes: nodes}
		switch reason.Filter {
		case CPU:
			reason.Detail = fmt.Sprintf("needs %s, most free %s on %s", cores(s.CPU), cores(free[f].n), free[f].on)
		case Memory:
			reason.Detail = fmt.Sprintf("needs %s, most free %s on %s", size(s.Memory), size(free[f].n), free[f].on)
		case Disk:
			reason.Detail = fmt.Sprintf("needs %s, most free %s on %s", size(s.Disk), size(free[f].n), free[f].on)
		case Space:
			reason.Detail = fmt.Sprintf("%s, most free %s on %s", v.claimDetail(Space, s), size(free[f].n), free[f].on)
		case Absent:
			reason.Detail = s.Absent
		case Unfit:
			reason.Detail = v.faults(s)
		case Pinned:
			reason.Detail = "needs " + s.Pin
		case Unclaimed, Elsewhere:
			reason.Detail = v.claimDetail(reason.Filter, s)
		case Unranked:
			reason.Detail = "there is no priorityclass " + s.Class
		case Tainted:
			reason.Detail = v.taintDetail(s)
		case Affinity:
			reason.Detail = "needs " + s.Rules.affinityText()
		case Selector:
			reason.Detail = "needs " + labels(s.Selector)
		}
		out = append(out, reason)
	}
	return out
}

// maxFaults bounds how many nodes are named that are short of something.
const maxFaults = 3

// faults names the nodes that would do if they were not short of something, with what that is.
func (v *View) faults(s *Shape) string {
	var out []string
	for i := range v.nodes {
		if n := &v.nodes[i]; n.known && n.Fault != "" && v.suits(n, s).firstIs(Unfit) {
			out = append(out, n.Name+": "+n.Fault)
		}
	}
	slices.Sort(out)
	if more := len(out) - maxFaults; more > 0 {
		out = append(out[:maxFaults], fmt.Sprintf("%d more", more))
	}
	return strings.Join(out, ", ")
}

// most keeps the greatest amount seen, and where; of equals the first by name.
type most struct {
	n  int64
	on string
}

func (m *most) see(n int64, on string) {
	if m.on == "" || n > m.n || n == m.n && on < m.on {
		m.n, m.on = n, on
	}
}

// short is how much of a need is not there, 0 to 1.
func short(have, need int64) float64 {
	if need <= 0 {
		return 0
	}
	return 1 - float64(max(have, 0))/float64(need)
}

// easiest finds the smallest change after which one node would fit: lifting a
// cordon, then asking for less, then a toleration, then a label, then waiting for the node, then
// giving up a rule.
// A node that lacks labels was not meant, and one that has them and a taint was.
type easiest struct {
	view  *View
	shape *Shape

	kind  int // of the change at hand; 0: none
	cost  float64
	on    string
	slot  int32
	lacks []string
	rules filterSet // that are to be given up
	gone  filterSet // what nothing is left of on any node that lacks room alone
	full  bool      // there is such a node
}

const (
	noChange = iota
	askNothing
	uncordon
	askLess
	makeRoom // as a request of nothing is no remedy
	dropTaint
	addLabels
	awaitReady
	relaxRules
)

func (e *easiest) consider(slot int32, failed filterSet) {
	n := &e.view.nodes[slot]
	switch at := &e.view.slots[slot]; {
	case failed.only(Absent):
		e.offer(askNothing, 0, slot)
	case failed.only(Cordoned):
		e.offer(uncordon, 0, slot)
	case failed.only(CPU, Memory, Disk, Space):
		lack := short(at.cpu, e.shape.CPU) + short(at.memory, e.shape.Memory) + short(at.disk, e.shape.Disk)
		if failed.has(Space) {
			lack += short(e.view.space(slot), e.shape.fresh)
		}
		gone := e.usedUp(slot)
		if e.full {
			e.gone &= gone
		} else {
			e.gone, e.full = gone, true
		}
		if gone != 0 {
			e.offer(makeRoom, lack, slot)
		} else {
			e.offer(askLess, lack, slot)
		}
	case failed.only(Selector):
		var lacks []string
		for _, k := range sortedKeys(e.shape.Selector) {
			if have, ok := n.Labels[k]; !ok || have != e.shape.Selector[k] {
				lacks = append(lacks, k+"="+e.shape.Selector[k])
			}
		}
		_, byName := e.shape.Selector["kubernetes.io/hostname"] // which nobody should change
		if !byName && e.offer(addLabels, float64(len(lacks)), slot) {
			e.lacks = lacks
		}
	case failed.only(Tainted):
		taint := e.shape.repelled(&n.Node)
		others := slices.ContainsFunc(n.Taints, func(t Taint) bool {
			return t != *taint && t.Effect != PreferNoSchedule && !e.shape.Rules.tolerates(&t)
		})
		if !others && e.offer(dropTaint, 0, slot) {
			e.lacks = []string{taint.String()}
		}
	case failed.only(NotReady) && !e.view.anchored(n, e.shape): // else that is what its claims say, and a copy may be elsewhere
		e.offer(awaitReady, 0, slot)
	case failed.only(Near, Apart, Repelled, Unspread, Skewed):
		if e.offer(relaxRules, float64(bits.OnesCount32(uint32(failed))), slot) {
			e.rules = failed
		}
	}
}

// usedUp tells of what the Pod needs, and a node has nothing left.
func (e *easiest) usedUp(slot int32) (gone filterSet) {
	for _, f := range []Filter{CPU, Memory, Disk} {
		if left, need, _ := e.shape.amounts(&e.view.slots[slot], f); need > 0 && left <= 0 {
			gone |= 1 << f
		}
	}
	if e.shape.fresh > 0 && e.view.space(slot) <= 0 {
		gone |= 1 << Space
	}
	return gone
}

func (e *easiest) offer(kind int, cost float64, slot int32) bool {
	on := e.view.nodes[slot].Name
	if e.kind != noChange && cmp.Or(cmp.Compare(e.kind, kind), cmp.Compare(e.cost, cost), strings.Compare(e.on, on)) <= 0 {
		return false
	}
	e.kind, e.cost, e.on, e.slot = kind, cost, on, slot
	return true
}

func (e *easiest) String() string {
	switch e.kind {
	case askNothing:
		return "without asking for that it would fit on " + e.on
	case uncordon:
		return "uncordon " + e.on + " to make it fit"
	case askLess:
		at := &e.view.slots[e.slot]
		var less []string
		if max(at.cpu, 0) < e.shape.CPU {
			less = append(less, cores(max(at.cpu, 0))+" cpu")
		}
		if max(at.memory, 0) < e.shape.Memory {
			less = append(less, size(max(at.memory, 0))+" memory")
		}
		if max(at.disk, 0) < e.shape.Disk {
			less = append(less, size(max(at.disk, 0))+" ephemeral-storage")
		}
		if left := max(e.view.space(e.slot), 0); e.shape.fresh > left {
			less = append(less, size(left)+" storage by its claims")
		}
		text := "a request of " + strings.Join(less, " and ") + " would fit on " + e.on
		if left := max(e.view.space(e.slot), 0); e.shape.fresh > left && len(less) == 1 {
			text += e.view.askLessOf(e.shape, left)
		}
		return text
	case makeRoom:
		what := "no node has room"
		if e.gone != 0 {
			what = "no " + map[Filter]string{CPU: "cpu", Memory: "memory", Disk: "ephemeral-storage", Space: "disk for volumes"}[e.gone.first()] + " is"
		}
		return what + " left: run fewer replicas, or add a node"
	case addLabels:
		return "label " + e.on + " with " + strings.Join(e.lacks, ",") + " to make it fit"
	case dropTaint:
		return "add a toleration of the taint " + e.lacks[0] + " to make it fit on " + e.on + ", or remove that taint"
	case awaitReady:
		return "it would fit on " + e.on + " once that is ready"
	case relaxRules:
		return relaxed(e.rules, e.on)
	}
	return ""
}

func labels(m map[string]string) string {
	all := make([]string, 0, len(m))
	for _, k := range sortedKeys(m) {
		all = append(all, k+"="+m[k])
	}
	return strings.Join(all, ",")
}

// cores writes thousandths of a core as Kubernetes does: "2", "500m".
func cores(milli int64) string {
	if milli%1000 == 0 {
		return strconv.FormatInt(milli/1000, 10)
	}
	return strconv.FormatInt(milli, 10) + "m"
}

// size writes bytes with one digit after the point, rounded down: what is free
// must not look like more than it is.
func size(bytes int64) string {
	units := []string{"", "Ki", "Mi", "Gi", "Ti", "Pi"}
	unit, scale := 0, int64(1)
	for bytes/scale >= 1024 && unit < len(units)-1 {
		unit++
		scale *= 1024
	}
	whole, tenth := bytes/scale, bytes%scale*10/scale
	if tenth == 0 {
		return strconv.FormatInt(whole, 10) + units[unit]
	}
	return fmt.Sprintf("%d.%d%s", whole, tenth, units[unit])
}
