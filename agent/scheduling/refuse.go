package scheduling

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/internal/bytesize"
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
	Flapping    // the node comes and goes
	Pinned      // the Pod must be on another node
	Unranked    // there is no such class of priority
	Tainted     // the node has a taint that the Pod does not tolerate
	Unclaimed   // a claim of the Pod's is missing, or cannot be used now
	Elsewhere   // the data of a claim is on another node
	Selector    // the node lacks labels
	Affinity    // the Pod's node affinity asks for others
	Users       // the node has no users for Pods
	MemoryLimit // the Pod has a memory limit, and the node has no memory cgroup
	Ports       // the node's ports are taken
	InUse       // another Pod has a claim that one at a time may use
	Near        // no Pod is there that it has to be near
	Apart       // Pods are there that it has to keep away from
	Repelled    // Pods are there that keep away from it
	Unspread    // the node lacks a label by which the Pod is spread
	Skewed      // its spread has too many Pods there already
	PodCount    // the node has its number of Pods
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
		"without the memory cgroup that its memory limit needs (add cgroup_enable=memory to the kernel command line)",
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
	if s.MemoryLimit && n.NoMemoryCgroup {
		failed |= 1 << MemoryLimit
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
	var lesser lesserShortages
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
				lesser.see(s, at, n.Name, f, failed)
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
		} else if f >= CPU && f <= Disk {
			r.Reasons[i].Detail += lesser.text(s, r.Reasons[i])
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

// worst is, of several shortages, the greatest one: the node is counted under it.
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

// lesserShortages are what else the nodes lack that are counted under their greatest shortage: by
// that one and then the other, each as its distance from CPU.
type lesserShortages [Disk - CPU + 1][Disk - CPU + 1]struct {
	nodes int
	free  most
}

func (l *lesserShortages) see(s *Shape, at *slot, node string, worst Filter, failed filterSet) {
	for f := CPU; f <= Disk; f++ {
		if f != worst && failed.has(f) {
			left, _, _ := s.amounts(at, f)
			l[worst-CPU][f-CPU].nodes++
			l[worst-CPU][f-CPU].free.see(max(left, 0), node)
		}
	}
}

// text continues the detail of a reason: "; also too little cpu: needs 5, most free 4 on n1".
func (l *lesserShortages) text(s *Shape, r Reason) string {
	var b strings.Builder
	for f := CPU; f <= Disk; f++ {
		switch also := l[r.Filter-CPU][f-CPU]; also.nodes {
		case 0:
		case r.Nodes:
			fmt.Fprintf(&b, "; also %s: %s", f, s.shortage(f, also.free))
		default:
			fmt.Fprintf(&b, "; %d of them also %s: %s", also.nodes, f, s.shortage(f, also.free))
		}
	}
	return b.String()
}

// shortage says what a shape needs of cpu, memory or disk, and the most that is free.
func (s *Shape) shortage(f Filter, free most) string {
	_, need, _ := s.amounts(&slot{}, f)
	amount := bytesize.BinaryFloor
	if f == CPU {
		amount = cores
	}
	return fmt.Sprintf("needs %s, most free %s on %s", amount(need), amount(free.n), free.on)
}

// reasons tells the counts, with what would have been needed.
func (v *View) reasons(s *Shape, counts [filters]int, free [filters]most) (out []Reason) {
	for f, nodes := range counts {
		if nodes == 0 {
			continue
		}
		reason := Reason{Filter: Filter(f), Nodes: nodes}
		switch reason.Filter {
		case CPU, Memory, Disk:
			reason.Detail = s.shortage(reason.Filter, free[f])
		case Space:
			reason.Detail = fmt.Sprintf("%s, most free %s on %s", v.claimDetail(Space, s), bytesize.BinaryFloor(free[f].n), free[f].on)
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
