package scheduling

import (
	"cmp"
	"fmt"
	"math/bits"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/internal/text/bytesize"
)

// Filter is a reason why a node cannot run a Pod.
type Filter int

// The filters. A node that fails several filters is counted under the first of them.
const (
	Absent Filter = iota // the Pod requests a resource that the node does not have
	NotReady
	Cordoned
	Unfit
	Leaving
	Flapping    // the node is repeatedly unreachable
	Pinned      // the Pod is pinned to another node
	Unranked    // the Pod's PriorityClass does not exist
	Tainted     // the node has a taint that the Pod does not tolerate
	Unclaimed   // one of the Pod's claims is missing or not usable now
	Elsewhere   // a claim's data is on another node
	Selector    // the node does not match the nodeSelector
	Affinity    // the node does not match the node affinity
	Users       // the node does not support user namespaces
	MemoryLimit // the Pod has a memory limit, and the node has no memory cgroup
	Ports       // a host port is in use
	InUse       // another Pod uses a ReadWriteOncePod claim
	Near        // the Pod's affinity is not satisfied
	Apart       // the Pod's anti-affinity is not satisfied
	Repelled    // the anti-affinity of a placed Pod is not satisfied
	Unspread    // the node lacks a spread's topology label
	Skewed      // a spread's MaxSkew would be exceeded
	PodCount    // the node is at its Pod limit
	CPU
	Memory
	Disk
	Space    // not enough disk for the Pod's new volumes
	Extended // too few free units of an extended resource
	filters
)

// Reason is the number of nodes that a filter rejected.
type Reason struct {
	Filter Filter
	Nodes  int
	Detail string // "needs 4Gi, most free 1.2Gi on n2", or empty
}

// Refusal explains why a Pod is unschedulable.
type Refusal struct {
	Nodes   int      // number of nodes considered
	Reasons []Reason // most frequent first; each node counts once
	// Change is the smallest change that would make the Pod fit. It is empty if no single change
	// would.
	Change string
	// Outlook is the effect of preemption for the Pod. It is nil unless requested.
	Outlook *Outlook
}

// Has reports whether filter f rejected any node.
func (r *Refusal) Has(f Filter) bool {
	return slices.ContainsFunc(r.Reasons, func(reason Reason) bool { return reason.Filter == f })
}

// String returns a one-line summary, such as "0/3 nodes fit: 2 with insufficient memory (needs 4Gi,
// most free 1.2Gi on n2), 1 cordoned; uncordon n3 to make it fit".
func (r *Refusal) String() string {
	if r.Has(OverQuota) || r.Has(OutOfRange) || r.Nodes == 0 && r.Has(Absent) {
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
		"without a requested resource", "not ready", "cordoned", "under resource pressure or failing", "shutting down", "repeatedly unreachable", "not matching the required node name", "blocked by a missing PriorityClass", "with an untolerated taint", "blocked by an unavailable claim", "without the volume's data", "not matching the node selector", "not matching the node affinity", "without user namespaces",
		"without the memory cgroup that the Pod's memory limit needs (add cgroup_enable=memory to " +
			"the kernel command line)",
		"with a host port in use", "blocked by a claim in use",
		"not matching Pod affinity", "not matching Pod anti-affinity", "excluded by other Pods' anti-affinity", "without the topology spread label", "exceeding the topology spread's maxSkew", "at the Pod limit", "with insufficient cpu", "with insufficient memory", "with insufficient disk", "with insufficient disk for a new volume",
		"with too little of an extended resource",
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

// staticFilters applies the filters whose results do not change when Pods are placed.
func (v *View) staticFilters(n *node, s *Shape) filterSet {
	return v.staticFiltersExceptLabels(n, s) | s.byLabels(&n.Node)
}

func (v *View) staticFiltersExceptLabels(n *node, s *Shape) filterSet {
	var failed filterSet
	if s.Absent != "" || n.lacks(s.Extended) {
		failed |= 1 << Absent
	}
	if !n.Ready {
		failed |= 1 << NotReady
	}
	if n.Cordoned && (n.Drained && !s.staysWithNode() || !s.tolerates(TaintUnschedulable)) {
		failed |= 1 << Cordoned
	}
	// A Pod whose data is on a full disk can run nowhere else, and the user needs it to delete data.
	// Refusing any other Pod that has no alternative would turn its restart into an outage.
	unfit := n.Unfit && !(n.Full && (v.anchored(n, s) || len(s.Claims) == 0 && v.isOnlyChoice(n, s)))
	if (unfit || n.Slow && v.slow <= v.healthy) && !s.tolerates("node.kubernetes.io/disk-pressure", "node.kubernetes.io/memory-pressure", "node.kubernetes.io/pid-pressure") {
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
	if len(n.Taints) > 0 && s.untoleratedTaint(&n.Node) != nil {
		failed |= 1 << Tainted
	}
	failed |= v.claimFilters(n, s)
	if s.Users && !n.Users {
		failed |= 1 << Users
	}
	if s.MemoryLimit && n.NoMemoryCgroup {
		failed |= 1 << MemoryLimit
	}
	return failed
}

// isOnlyChoice reports whether the shape's node name, selector and affinity allow no node except n.
func (v *View) isOnlyChoice(n *node, s *Shape) bool {
	if s.Pin != "" {
		return true
	}
	for i := range v.nodes {
		other := &v.nodes[i]
		if other.known && other.Name != n.Name && s.byLabels(&other.Node) == 0 {
			return false
		}
	}
	return true
}

// byLabels applies the filters that depend only on a node's labels and name.
func (s *Shape) byLabels(n *Node) (failed filterSet) {
	if !s.matchesSelector(n) {
		failed |= 1 << Selector
	}
	if !s.Rules.matchesAffinity(n) {
		failed |= 1 << Affinity
	}
	return failed
}

// capacityFilters applies the filters whose results can change when Pods are placed. chooser.fits
// is a faster equivalent.
func (v *View) capacityFilters(i int32, s *Shape) filterSet {
	var failed filterSet
	at := &v.slots[i]
	if v.nodes[i].portsInUse(s.Ports) {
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
	if s.newVolumeBytes > 0 && s.newVolumeBytes > v.space(i, s) {
		failed |= 1 << Space
	}
	if v.nodes[i].exhausted(s.Extended) {
		failed |= 1 << Extended
	}
	return failed
}

// refuse explains why a Pod of the current class is unschedulable.
func (c *chooser) refuse() *Refusal {
	v := c.view
	s := c.shape.Shape
	if s.Awaits {
		return &Refusal{Reasons: []Reason{{Filter: Absent, Detail: s.Absent}}}
	}
	r := &Refusal{}
	var counts [filters]int
	change := changeFinder{view: v, shape: s}
	var free [filters]maxFree
	var lesser lesserShortages
	for i := range v.nodes {
		n := &v.nodes[i]
		if !n.known {
			continue
		}
		r.Nodes++
		at := &v.slots[i]
		failed := v.staticFilters(n, s) | v.capacityFilters(int32(i), s) | c.limits.failed(int32(i))
		change.consider(int32(i), failed)
		for f := range filters {
			if !failed.has(f) {
				continue
			}
			f = s.worst(at, f, failed)
			counts[f]++
			if left, _, measured := s.amounts(at, f); measured {
				free[f].observe(max(left, 0), n.Name)
				lesser.observe(s, at, n.Name, f, failed)
			}
			if f == Space {
				free[f].observe(max(v.space(int32(i), s), 0), n.Name)
			}
			break
		}
	}
	r.Reasons = v.reasons(s, counts, free)
	for i := range r.Reasons {
		if f := r.Reasons[i].Filter; f >= Near && f <= Skewed {
			r.Reasons[i].Detail = c.limits.detail(f, c.pods[c.current].Labels)
		} else if f == InUse {
			r.Reasons[i].Detail = v.inUseDetail(c.pods[c.current])
		} else if f >= CPU && f <= Disk {
			r.Reasons[i].Detail += lesser.text(s, r.Reasons[i])
		}
	}
	slices.SortStableFunc(r.Reasons, func(a, b Reason) int { return cmp.Compare(b.Nodes, a.Nodes) })
	r.Change = change.String()
	if r.Has(Selector) || r.Has(Affinity) {
		r.Change = cmp.Or(v.suggestLabel(s), r.Change)
	}
	return r
}

// amounts returns the free and the requested amount of the resource that f checks.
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

// worst returns the filter for the resource that a node lacks most. The node is counted under that
// filter.
func (s *Shape) worst(at *slot, first Filter, failed filterSet) Filter {
	worst := first
	greatest := 0.0
	for _, f := range []Filter{CPU, Memory, Disk} {
		left, need, _ := s.amounts(at, f)
		if lack := shortfall(left, need); first >= CPU && failed.has(f) && lack > greatest {
			worst = f
			greatest = lack
		}
	}
	return worst
}

// lesserShortages records the additional shortages of nodes that lack several resources. Each node
// is counted only under its greatest shortage. The first index is the greatest shortage and the
// second is the additional one; both are offsets from CPU.
type lesserShortages [Disk - CPU + 1][Disk - CPU + 1]struct {
	nodes int
	free  maxFree
}

func (l *lesserShortages) observe(s *Shape, at *slot, node string, worst Filter, failed filterSet) {
	for f := CPU; f <= Disk; f++ {
		if f != worst && failed.has(f) {
			left, _, _ := s.amounts(at, f)
			l[worst-CPU][f-CPU].nodes++
			l[worst-CPU][f-CPU].free.observe(max(left, 0), node)
		}
	}
}

// text returns a suffix for a reason's detail, such as "; also with insufficient cpu: needs 5, most
// free 4 on n1".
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

// shortage describes how much CPU, memory or disk is requested, and the most that is free on any
// node.
func (s *Shape) shortage(f Filter, free maxFree) string {
	_, need, _ := s.amounts(&slot{}, f)
	amount := bytesize.BinaryFloor
	if f == CPU {
		amount = cores
	}
	return fmt.Sprintf("needs %s, most free %s on %s", amount(need), amount(free.n), free.node)
}

// reasons converts the counts to Reasons with details.
func (v *View) reasons(s *Shape, counts [filters]int, free [filters]maxFree) (out []Reason) {
	for f, nodes := range counts {
		if nodes == 0 {
			continue
		}
		reason := Reason{Filter: Filter(f), Nodes: nodes}
		switch reason.Filter {
		case CPU, Memory, Disk:
			reason.Detail = s.shortage(reason.Filter, free[f])
		case Space:
			reason.Detail = fmt.Sprintf("%s, most free %s on %s", v.claimDetail(Space, s), bytesize.BinaryFloor(free[f].n), free[f].node)
			if s.newMirrorBytes > 0 {
				reason.Detail += " and another node"
			}
		case Absent:
			reason.Detail = v.absentDetail(s)
		case Extended:
			reason.Detail = v.extendedDetail(s)
		case Unfit:
			reason.Detail = v.unfitDetail(s)
		case Pinned:
			reason.Detail = "needs " + s.Pin
		case Unclaimed, Elsewhere:
			reason.Detail = v.claimDetail(reason.Filter, s)
		case Unranked:
			reason.Detail = "priorityclass " + s.Class + " not found"
		case Tainted:
			reason.Detail = v.taintDetail(s)
		case Affinity:
			reason.Detail = "needs " + s.Rules.affinityText()
		case Selector:
			reason.Detail = "needs " + formatLabels(s.Selector)
		}
		out = append(out, reason)
	}
	return out
}

// maxUnfitNamed bounds how many unhealthy nodes are named.
const maxUnfitNamed = 3

// unfitDetail lists the nodes whose first failed filter is Unfit, with their problems.
func (v *View) unfitDetail(s *Shape) string {
	var out []string
	for i := range v.nodes {
		if n := &v.nodes[i]; n.known && n.Problem != "" && v.staticFilters(n, s).firstIs(Unfit) {
			out = append(out, n.Name+": "+n.Problem)
		}
	}
	slices.Sort(out)
	if more := len(out) - maxUnfitNamed; more > 0 {
		out = append(out[:maxUnfitNamed], fmt.Sprintf("%d more", more))
	}
	return strings.Join(out, ", ")
}

// maxFree tracks the largest free amount seen and the node that has it. Ties go to the name that
// sorts first.
type maxFree struct {
	n    int64
	node string
}

func (m *maxFree) observe(n int64, node string) {
	if m.node == "" || n > m.n || n == m.n && node < m.node {
		m.n = n
		m.node = node
	}
}

// shortfall returns the fraction of need that is missing, from 0 to 1.
func shortfall(free, need int64) float64 {
	if need <= 0 {
		return 0
	}
	return 1 - float64(max(free, 0))/float64(need)
}

func formatLabels(m map[string]string) string {
	all := make([]string, 0, len(m))
	for _, k := range sortedKeys(m) {
		all = append(all, k+"="+m[k])
	}
	return strings.Join(all, ",")
}

// cores formats millicores as Kubernetes does: "2", "500m".
func cores(milli int64) string {
	if milli%1000 == 0 {
		return strconv.FormatInt(milli/1000, 10)
	}
	return strconv.FormatInt(milli, 10) + "m"
}
