package daemonset

import (
	"maps"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	placement "github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// annotationDownBefore is on a Revision: the nodes on which the Pod was broken that it replaced.
const annotationDownBefore = "skein.dev/down-before"

// annotationFromEmpty is on a Revision for which [strategy.fromEmpty] holds. The Pods do not tell: one that
// is not available beside a node without any may be the first of all, or have outlived the last healthy one.
const annotationFromEmpty = "skein.dev/from-empty"

// An update is the work on one proposal. The cache is locked meanwhile.
type update struct {
	*Controller
	set  *appsv1.DaemonSet
	row  *state.Row
	now  time.Time // by the wall clock
	gone map[state.Key]bool

	revisions *workload.Revisions
	running   *workload.Revision // the one that is to run: the wanted one, or what runs in its place
	strategy  strategy
	sites     []*site // by name of the node
	step      step
	out       workload.Proposal
}

// write plans, and proposes the changes.
func (u *update) write() error {
	var err error
	if u.revisions, err = workload.LoadRevisions(u.Term, u.set, &u.set.Spec.Template, u.now); err != nil {
		return err
	}
	if u.revisions.Wanted.Version == 0 {
		u.out.AddEvent(u.out.About, corev1.EventTypeNormal, "NewRevision", "revision %d is %s", u.revisions.Wanted.Spec.Number, u.revisions.Wanted.Name)
	}
	if err := u.chooseRevision(); err != nil {
		return err
	}
	if err := u.findSites(); err != nil {
		return err
	}
	u.readStrategy()
	u.noteFromEmpty()
	u.step = u.strategy.Plan(u.sites, time.Now())
	if most := u.PodsAtOnce(u.row); len(u.step.create) > most || len(u.step.remove) > most {
		u.out.Again = time.Nanosecond
		u.step.create = u.step.create[:min(len(u.step.create), most)]
		u.step.remove = u.step.remove[:min(len(u.step.remove), most)]
	}
	if err := u.removePods(); err != nil {
		return err
	}
	if err := u.createPods(); err != nil {
		return err
	}
	if err := u.writeStatus(); err != nil {
		return err
	}
	if u.step.again > 0 {
		u.out.LookAgain(u.step.again)
	}
	return nil
}

// findSites lists the nodes, with the Pods that are there or wait for them.
func (u *update) findSites() error {
	pods, err := u.podsByNode()
	if err != nil {
		return err
	}
	shape := cache.ShapeIn(u.set.Namespace, podSpec(u.running.Revision, ""))
	for _, name := range slices.Sorted(maps.Keys(u.Cache.Nodes)) {
		n := u.Cache.Nodes[name]
		s := &site{
			node: name, wanted: n.Known && u.Cache.View.Belongs(name, shape), keeps: u.Cache.View.Keeps(name, shape), pods: pods[name],
			away: n.Ready != corev1.ConditionTrue || n.GoingDown(), lost: n.Lost(),
		}
		if slices.ContainsFunc(s.pods, func(p *cache.Pod) bool { return p.Active() && p.Ready }) {
			s.away = s.away || s.wanted && !u.Cache.View.Opens(name, shape) // a Pod that is well is not ended where no other can begin
		}
		for _, p := range s.pods {
			if p.Finished() {
				at := place{u.row.Key, name}
				u.ends[at], s.stays = u.ends[at].Next(p, time.Now())
			}
		}
		if s.wanted || len(s.pods) > 0 {
			u.sites = append(u.sites, s)
		}
	}
	return nil
}

// podsByNode lists the Pods of the DaemonSet by the node that they are on, or are for.
func (u *update) podsByNode() (map[string][]*cache.Pod, error) {
	out := map[string][]*cache.Pod{}
	for _, p := range u.Cache.ByOwner[u.row.UID].Sorted() {
		if u.gone[p.Key] {
			continue
		}
		node := p.Node
		if node == "" { // it waits for room
			full, err := controller.ReadPod(u.Store, p)
			if err != nil {
				return nil, err
			}
			node = cache.PinnedTo(&full.Spec)
		}
		out[node] = append(out[node], p)
	}
	for _, pods := range out {
		slices.SortStableFunc(pods, func(a, b *cache.Pod) int { return a.Created.Compare(b.Created) })
	}
	return out, nil
}

func (u *update) readStrategy() {
	spec := &u.set.Spec
	w := strategy{
		minReady: time.Duration(spec.MinReadySeconds) * time.Second, onDelete: spec.UpdateStrategy.Type == appsv1.OnDeleteDaemonSetStrategyType,
		update: u.running.Name, number: u.running.Spec.Number, downBefore: map[string]bool{},
	}
	nodes := 0
	for _, s := range u.sites {
		nodes += rank(s.wanted && !s.away)
	}
	if r := spec.UpdateStrategy.RollingUpdate; r != nil {
		scaled := func(v *intstr.IntOrString) int {
			if v == nil {
				return 0
			}
			n, _ := intstr.GetScaledValueFromIntOrPercent(v, nodes, true) // it is validated
			return n
		}
		w.unavailable, w.surge = scaled(r.MaxUnavailable), scaled(r.MaxSurge)
	}
	if len(cache.ShapeOf(&u.running.Spec.Template.Spec).Ports) > 0 {
		w.surge, w.unavailable = 0, max(w.unavailable, w.surge) // two cannot have one port of their node
	}
	if stable := u.revisions.Stable(); stable != nil && u.running == u.revisions.Wanted && u.running.Status.Healthy == nil {
		w.stable = stable.Name
		before := cache.ShapeIn(u.set.Namespace, podSpec(stable.Revision, ""))
		for _, s := range u.sites {
			s.gained = len(s.pods) == 0 && !u.Cache.View.Belongs(s.node, before)
		}
	}
	for _, s := range u.sites {
		w.downBefore[s.node] = isDownBefore(u.running.Revision, s.node)
	}
	u.strategy = w
}

// noteFromEmpty finds out whether the update started from no Pods, and keeps that for the next steps.
func (u *update) noteFromEmpty() {
	w, was := &u.strategy, u.running.Annotations[annotationFromEmpty] != ""
	empty := !hasPod(u.sites, func(p *cache.Pod) bool { return p.Active() || revisionOf(p) == w.update })
	w.fromEmpty = w.stable != "" && !w.runsStable(u.sites) && (was || empty)
	if w.fromEmpty == was {
		return
	}
	u.running.Changed = true
	if w.fromEmpty {
		metav1.SetMetaDataAnnotation(&u.running.ObjectMeta, annotationFromEmpty, "true")
	} else {
		delete(u.running.Annotations, annotationFromEmpty)
	}
}

func (u *update) removePods() error {
	left := u.budgets.DisruptionsAllowed(u.set.Namespace)
	var held []string
	for _, r := range u.step.remove {
		if left != nil && r.pod.Active() && r.pod.Ready {
			if against := left.Against(r.pod); len(against) > 0 {
				held = against
				continue
			}
			left.Spend(r.pod)
		}
		stopped, err := u.out.Stop(u.Store, r.pod, r.why, u.now)
		if err != nil {
			return err
		}
		if stopped && r.broken && u.nodeAtFault(r.pod) {
			u.noteDownBefore(r.pod.Node)
		}
	}
	u.out.HeldBy(u.budgets, u.row.Key, held, func() { u.Queue.Add(u.row.Key) })
	return nil
}

// nodeAtFault reports whether a broken Pod is more likely explained by its node than by its revision.
// Only then may the update ignore a failure on that node. Otherwise each bad revision would excuse
// the node that the previous one broke, and go on to break another.
func (u *update) nodeAtFault(p *cache.Pod) bool {
	rev := u.revisions.Named(revisionOf(p))
	switch {
	case rev == nil:
		return false
	case rev.Status.Healthy != nil, isDownBefore(rev.Revision, p.Node):
		return true
	case slices.ContainsFunc(u.revisions.All, func(r *workload.Revision) bool { return r.Status.Healthy != nil }):
		return false // another revision has run on every node
	}
	return hasPod(u.sites, func(other *cache.Pod) bool { return other.Ready && revisionOf(other) == rev.Name })
}

// isDownBefore tells whether the Pod of a node was broken when it was replaced by one of a revision.
func isDownBefore(rev *object.Revision, node string) bool {
	return node != "" && slices.Contains(strings.Split(rev.Annotations[annotationDownBefore], ","), node)
}

// noteDownBefore notes that the Pod of a node was broken before the revision that runs got there.
func (u *update) noteDownBefore(node string) {
	if node == "" || u.strategy.downBefore[node] {
		return
	}
	u.strategy.downBefore[node] = true
	if u.running.Annotations == nil {
		u.running.Annotations = map[string]string{}
	}
	have := u.running.Annotations[annotationDownBefore]
	u.running.Annotations[annotationDownBefore] = strings.TrimPrefix(have+","+node, ",")
	u.running.Changed = true
}

// createPods proposes new Pods. One for which its node has no room waits for it, and says so.
func (u *update) createPods() error {
	u.UpdateLoads()
	for _, c := range u.step.create {
		rev := u.revisions.Named(c.revision).Revision
		p := newPod(u.set, rev, c.node, u.Random(), u.UID(), u.now)
		u.Cache.SetLimits(p)
		asked := placement.Pod{Key: p.Namespace + "/" + p.Name, Owner: u.row.UID, Shape: cache.ShapeFor(p), Labels: &placement.Labels{Namespace: u.set.Namespace, Set: p.Labels}}
		asked.Shape.Pin = c.node
		if len(asked.Shape.Claims) == 0 { // else the scheduler places it, as it binds its claims with it
			choice := placement.Choose(u.Cache.View, []placement.Pod{asked})[0]
			controller.SetScheduled(p, choice, u.now)
			if asked.Node = choice.Node; asked.Node != "" {
				u.out.Made = append(u.out.Made, asked)
				u.out.AddEvent(controller.AboutObject(p), corev1.EventTypeNormal, "Scheduled", "placed on %s, as each node has one", asked.Node)
			} else {
				u.out.AddEvent(controller.AboutObject(p), corev1.EventTypeWarning, "FailedScheduling", "%s", choice.Refused)
			}
		}
		if err := u.out.Put(p, 0); err != nil {
			return err
		}
		u.out.AddEvent(u.out.About, corev1.EventTypeNormal, "SuccessfulCreate", "made pod %s of revision %d for node %s", p.Name, rev.Spec.Number, c.node)
	}
	return nil
}
