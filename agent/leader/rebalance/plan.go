package rebalance

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/disruption"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// A move replaces a Pod on another node.
type move struct {
	workload state.Key
	pod      *cache.Pod
	to       string
	claim    state.Key // set if the Pod's volumes move with it; see [layout.findHandover]
	sharers  []move    // of the other Pods that use those volumes; see [planner.findRestart]
}

// parts returns a move for each Pod that m replaces.
func (m move) parts() []move { return append([]move{m}, m.sharers...) }

func (m move) hasVolumes() bool { return m.claim != state.Key{} }

// A skip explains why a Pod stays although another node would be better.
type skip struct {
	move
	workload.Obstacle
}

// A planner finds moves. Each move improves the spread of one workload across zones or nodes, or
// leaves the spread as it is and evens out the number of Pods per node. No move depends on load, so
// no sequence of moves can repeat, and the same cluster always has the same plan.
type planner struct {
	*controller.Term
	owners    workload.Planners
	budgets   *disruption.Controller
	nodes     []string
	load      map[string]int // lasting Pods by node; nil if only the spread matters
	followers []state.Key    // Pods with a required Pod affinity
	obstacles map[string]workload.Obstacle
	moved     map[state.Key]bool

	withVolumes bool // see Request
}

func newPlanner(t *controller.Term, owners workload.Planners, budgets *disruption.Controller) *planner {
	return &planner{
		Term: t, owners: owners, budgets: budgets, nodes: slices.Sorted(maps.Keys(t.Cache.Nodes)),
		obstacles: map[string]workload.Obstacle{}, moved: map[state.Key]bool{},
	}
}

// lasting reports whether p counts toward the balance. The Pods of DaemonSets are on every node, and
// those of Jobs come and go.
func lasting(p *cache.Pod) bool {
	owner, _ := object.KindNamed(p.OwnerKind)
	return p.Active() && p.Node != "" && owner.OnDrain != kind.DrainLeaves && owner.Pods.Serve != kind.No
}

// plan returns the moves for the selected workloads, and applies them to the cache, which must be a
// snapshot. It returns at most one skip per workload.
func (p *planner) plan(ctx context.Context, selects func(state.Key) bool) (moves []move, skips map[state.Key]skip) {
	p.load = map[string]int{}
	skips = map[state.Key]skip{}
	var owners []string
	selected := map[string]bool{}
	for _, pod := range p.Cache.Pods.Sorted() {
		if !lasting(pod) {
			continue
		}
		p.load[pod.Node]++
		if p.follows(pod) {
			p.followers = append(p.followers, pod.Key)
		}
		if key, ok := p.owners.WorkloadOf(pod); ok && !selected[pod.Owner] && selects(key) {
			owners = append(owners, pod.Owner)
			selected[pod.Owner] = true
		}
	}
	for _, owner := range owners {
		for ctx.Err() == nil {
			m, why := p.spread(owner)
			if m == nil {
				if why != nil {
					skips[why.workload] = *why
				}
				break
			}
			moves = append(moves, p.apply(*m))
		}
	}
	for sources := slices.Clone(p.nodes); len(sources) > 0 && ctx.Err() == nil; {
		from := slices.MaxFunc(sources, func(a, b string) int { return cmp.Compare(p.load[a], p.load[b]) })
		m, whys := p.relieve(from, selected)
		if m != nil {
			moves = append(moves, p.apply(*m))
			continue
		}
		for _, why := range whys {
			if _, explained := skips[why.workload]; !explained {
				skips[why.workload] = why
			}
		}
		sources = slices.DeleteFunc(sources, func(name string) bool { return name == from })
	}
	return moves, skips
}

func (*planner) follows(pod *cache.Pod) bool {
	return pod.Shape.Rules != nil && len(pod.Shape.Rules.Near) > 0
}

func (p *planner) apply(m move) move {
	for _, part := range m.sharers {
		p.apply(part)
	}

	next := *m.pod
	next.Node = m.to
	p.Cache.PutPod(&next)
	p.load[m.pod.Node]--
	p.load[m.to]++
	p.moved[m.pod.Key] = true
	return m
}

// A layout counts the Pods of one owner.
type layout struct {
	*planner
	onNode map[string][]*cache.Pod
	inZone map[string]int
}

func (p *planner) layoutOf(owner string) layout {
	l := layout{p, map[string][]*cache.Pod{}, map[string]int{}}
	for _, pod := range p.Cache.ByOwner[owner] {
		if lasting(pod) && p.Cache.Nodes[pod.Node] != nil {
			l.onNode[pod.Node] = append(l.onNode[pod.Node], pod)
			l.inZone[l.zone(pod.Node)]++
		}
	}
	return l
}

func (l layout) zone(node string) string { return l.Cache.Nodes[node].Place.Zone }

// compare orders nodes as the scheduler does for spreading, best first, and then by their Pods.
func (l layout) compare(a, b string) int {
	return cmp.Or(cmp.Compare(l.inZone[l.zone(a)], l.inZone[l.zone(b)]), cmp.Compare(len(l.onNode[a]), len(l.onNode[b])), cmp.Compare(l.load[a], l.load[b]), cmp.Compare(a, b))
}

// gain is positive if moving a Pod improves the spread, and zero if the spread stays as good.
func (l layout) gain(from, to string) int {
	zones := 0
	if l.zone(from) != l.zone(to) {
		zones = cmp.Compare(l.inZone[l.zone(from)]-1, l.inZone[l.zone(to)])
	}
	return cmp.Or(zones, cmp.Compare(len(l.onNode[from])-1, len(l.onNode[to])))
}

// spread returns a move that improves the spread of an owner's Pods, or else why a better node gets
// none of them, or neither.
func (p *planner) spread(owner string) (*move, *skip) {
	l := p.layoutOf(owner)
	var first *skip
	for _, from := range slices.Backward(slices.SortedFunc(maps.Keys(l.onNode), l.compare)) {
		better := func(to string) bool { return l.gain(from, to) > 0 }
		m, why := l.find(from, better, always)
		if why != nil && p.Cache.Anchored(why.pod) {
			handover, whyNot := l.findHandover(from, better)
			m = handover
			why = cmp.Or(whyNot, why)
		}

		if m != nil {
			return m, nil
		}
		first = cmp.Or(first, why)
	}
	return nil, first
}

// always considers every move worthwhile, whatever the nodes' utilization.
func always(_, _ scheduling.Score) bool { return true }

// relieve returns a move from a node to one that has far fewer Pods, or else why there is none.
func (p *planner) relieve(from string, selected map[string]bool) (*move, []skip) {
	emptier := func(to string) bool { return p.evensOut(from, to, 1) }
	if !slices.ContainsFunc(p.nodes, emptier) {
		return nil, nil
	}
	var skips []skip
	tried := map[string]bool{}
	for _, pod := range p.Cache.ByNode[from].Sorted() {
		if !lasting(pod) || !selected[pod.Owner] || tried[pod.Owner] {
			continue
		}
		tried[pod.Owner] = true
		l := p.layoutOf(pod.Owner)
		m, why := l.find(from, func(to string) bool { return emptier(to) && l.gain(from, to) >= 0 }, notFuller)
		if m != nil {
			return m, nil
		}
		if why != nil {
			skips = append(skips, *why)
		}
	}

	// These moves interrupt a service, so they come last.
	for i, why := range skips {
		if !p.Cache.Anchored(why.pod) {
			continue
		}
		m, reason := p.findRestart(why.pod, selected)
		if m != nil {
			return m, nil
		}
		skips[i].Reason = cmp.Or(reason, why.Reason)
	}
	return nil, skips
}

// evensOut reports whether to move a number of Pods. A small difference is not worth a restart.
func (p *planner) evensOut(from, to string, pods int) bool {
	return p.load[from]-p.load[to] > max(pods, p.load[from]/4)
}

// notFuller compares utilization in sixteenths, as the scheduler does, so a larger node keeps more Pods.
func notFuller(here, there scheduling.Score) bool { return there.Full>>8 <= here.Full>>8 }

// maxTargets limits the nodes that the scheduler evaluates for one move.
const maxTargets = 32

// targets returns the other nodes for which better returns true and that would accept a Pod if it
// had no data, best first.
func (l layout) targets(pod *cache.Pod, better func(to string) bool) []string {
	withoutData := *pod.Shape
	withoutData.Claims = nil
	targets := slices.DeleteFunc(slices.Clone(l.nodes), func(to string) bool {
		return to == pod.Node || !better(to) || !l.Cache.View.Accepts(to, &withoutData)
	})

	slices.SortFunc(targets, l.compare)
	return targets[:min(len(targets), maxTargets)]
}

// find returns a move of one of the Pods on a node to the best node for which better and worthwhile
// return true. If there is a better node but no safe move, it returns why.
func (l layout) find(from string, better func(to string) bool, worthwhile func(here, there scheduling.Score) bool) (*move, *skip) {
	pods := workload.Surplus(slices.DeleteFunc(slices.Clone(l.onNode[from]), func(p *cache.Pod) bool { return l.moved[p.Key] }), 1)
	if len(pods) == 0 {
		return nil, nil
	}
	pod := pods[0]
	targets := l.targets(pod, better)
	if len(targets) == 0 {
		return nil, nil
	}
	key, _ := l.owners.WorkloadOf(pod)
	why := &skip{move{workload: key, pod: pod}, l.obstacle(pod)}
	if why.Reason != "" && !why.StopsFirst {
		return nil, why
	}
	first := ""
	for _, to := range targets {
		switch objection, ok := l.check(pod, to, worthwhile); {
		case !ok:
			first = cmp.Or(first, objection)
		case why.StopsFirst:
			why.to = to
			return nil, why
		default:
			return &move{workload: key, pod: pod, to: to}, nil
		}
	}
	if first == "" {
		return nil, nil
	}
	why.Obstacle = workload.Obstacle{Reason: first}
	return nil, why
}

// obstacle returns why a Pod cannot be replaced on another node without a loss.
func (p *planner) obstacle(pod *cache.Pod) workload.Obstacle {
	if pod.Ephemeral || p.Cache.Anchored(pod) {
		return workload.Obstacle{Reason: "its data on " + pod.Node + " would have to move"}
	}
	return p.replacementObstacle(pod)
}

// replacementObstacle is like obstacle, but ignores the Pod's claims.
func (p *planner) replacementObstacle(pod *cache.Pod) workload.Obstacle {
	if t := projectop.TrialOf(p.Store, pod.Key.Namespace); t != nil && pod.Labels[release.LabelProject] == t.Project {
		return workload.Obstacle{Reason: t.Reason()}
	}
	if len(pod.Shape.Ports) > 0 {
		return workload.Obstacle{Reason: "its clients may depend on the host port on " + pod.Node}
	}

	o, known := p.obstacles[pod.Owner]
	if known {
		return o
	}

	if mover, ok := p.owners[pod.OwnerKind].(workload.Mover); ok {
		o = mover.Obstacle(pod)
	} else {
		o = p.statefulSetObstacle(pod) // the Pods of the remaining kinds are not lasting
	}
	p.obstacles[pod.Owner] = o
	return o
}

// check reports whether a replacement fits on a node while the Pod still runs, and suits it no less
// than its own node. If not, objection may say why. The Pod's local volumes are assumed to move too.
func (p *planner) check(pod *cache.Pod, to string, worthwhile func(here, there scheduling.Score) bool) (objection string, ok bool) {
	view := p.Cache.View
	request := p.Replacement(pod)
	if p.Cache.Anchored(pod) {
		shape := *request.Shape
		shape.Claims = nil
		request.Shape = &shape
	}

	if refused := view.Refuse(cache.Pinned(request, to)); refused != nil {
		return "a replacement does not fit on " + to + ", a node " + describe(refused), false
	}
	if name := p.abandons(pod, to); name != "" {
		return "pod " + name + " has an affinity to it", false
	}
	var here, there scheduling.Choice
	view.Without([]string{pod.Placed().Key}, func() {
		here = scheduling.Choose(view, []scheduling.Pod{cache.Pinned(request, pod.Node)})[0]
		there = scheduling.Choose(view, []scheduling.Pod{cache.Pinned(request, to)})[0]
	})
	switch {
	case there.Refused != nil || here.Refused == nil && there.Best[0].Penalty > here.Best[0].Penalty:
		return "affinity or a taint favors " + pod.Node, false
	case here.Refused == nil && !worthwhile(here.Best[0], there.Best[0]):
		return "", false
	}
	return "", true
}

// describe returns why the node to which a request was pinned refused it.
func describe(r *scheduling.Refusal) string {
	text := "that is unavailable"
	for _, reason := range r.Reasons {
		if reason.Filter > scheduling.Pinned {
			text = reason.Filter.String()
		}
	}
	return text
}

// abandons returns the name of a Pod whose required affinity a move would break, or "".
func (p *planner) abandons(pod *cache.Pod, to string) (name string) {
	view := p.Cache.View
	moved := pod.Placed()
	moved.Node = to
	for _, key := range p.followers {
		follower := p.Cache.Pods[key]
		if key == pod.Key || follower.Node != pod.Node && p.sameDomains(follower, pod.Node, to) {
			continue
		}
		alone := func() bool {
			refused := view.Refuse(cache.Pinned(p.Replacement(follower), follower.Node))
			return refused != nil && refused.Has(scheduling.Near)
		}
		view.Without([]string{follower.Placed().Key}, func() {
			if alone() {
				return
			}
			view.Without([]string{moved.Key}, func() {
				view.Suppose(func(put func(scheduling.Pod)) {
					put(moved)
					if alone() {
						name = key.Name
					}
				})
			})
		})
		if name != "" {
			break
		}
	}
	return name
}

// sameDomains reports whether a move cannot affect a follower on a third node, because it leaves
// none of the follower's topology domains.
func (p *planner) sameDomains(follower *cache.Pod, from, to string) bool {
	label := func(node, key string) string {
		if n := p.Cache.Nodes[node]; n != nil {
			return n.Place.Labels[key]
		}
		return ""
	}
	return !slices.ContainsFunc(follower.Shape.Rules.Near, func(term scheduling.AffinityTerm) bool {
		own := label(follower.Node, term.Topology)
		return label(from, term.Topology) == own && label(to, term.Topology) != own
	})
}
