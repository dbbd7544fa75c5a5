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

// annotationDownBefore on a Revision lists the nodes whose previous Pod was already broken.
const annotationDownBefore = "skein.dev/down-before"

// annotationFromEmpty persists [strategy.fromEmpty] on a Revision. The value cannot be derived from
// the Pods. If one node has an unavailable Pod and another node has none, the unavailable Pod may
// be the DaemonSet's very first Pod, or the last healthy Pod may have just been deleted.
const annotationFromEmpty = "skein.dev/from-empty"

// update holds the state for building one proposal. The cache is locked throughout.
type update struct {
	*Controller
	set  *appsv1.DaemonSet
	row  *state.Row
	now  time.Time // wall clock time
	gone map[state.Key]bool

	revisions *workload.Revisions
	running   *workload.Revision // the desired revision or its rollback target
	strategy  strategy
	nodes     []*nodeState // sorted by name
	step      step
	out       workload.Proposal

	hazard string // why the running revision, which is failing, is not rolled back
}

// write plans the next step and adds it to the proposal.
func (u *update) write() error {
	u.out.Admission = u.NewAdmission(u.Queue, u.row.Key, u.out.About)
	defer u.out.EndAdmission()
	ports, err := workload.ReadPorts(u.Store, u.row.Key, &u.set.Spec.Template)
	if err != nil {
		return err
	}
	if u.revisions, err = workload.LoadRevisions(u.Term, u.set, &u.set.Spec.Template, u.now); err != nil {
		return err
	}
	if u.revisions.Desired.Version == 0 {
		ports.Annotate(u.revisions.Desired.Revision)
		u.out.AddEvent(u.out.About, corev1.EventTypeNormal, "NewRevision", "created revision %d (%s)", u.revisions.Desired.Spec.Number, u.revisions.Desired.Name)
	}
	if err := u.chooseRevision(); err != nil {
		return err
	}
	if recorded, err := u.recordPorts(ports); err != nil || recorded {
		return err
	}
	if err := u.loadNodes(); err != nil {
		return err
	}
	u.readStrategy()
	u.strategy.reporting = u.Cache.ReportingSince
	u.updateFromEmpty()
	u.step = u.strategy.Plan(u.nodes, time.Now())
	if limit := u.PodsAtOnce(u.row); len(u.step.create) > limit || len(u.step.remove) > limit {
		u.out.RequeueAfter = time.Nanosecond
		u.step.create = u.step.create[:min(len(u.step.create), limit)]
		u.step.remove = u.step.remove[:min(len(u.step.remove), limit)]
	}
	if err := u.removePods(); err != nil {
		return err
	}
	if err := u.createPods(); err != nil {
		return err
	}
	if err := u.imageGate().Withdraw(u.pods()); err != nil {
		return err
	}
	if err := u.writeStatus(); err != nil {
		return err
	}
	if u.step.requeueAfter > 0 {
		u.out.RequeueIn(u.step.requeueAfter)
	}
	return nil
}

// recordPorts updates the ports of a Compose service's running revision and of its Pods. It reports
// whether it changed anything.
func (u *update) recordPorts(ports workload.Ports) (bool, error) {
	if ports.IsZero() || u.gone != nil {
		return false, nil
	}

	pods := slices.DeleteFunc(slices.Clone(u.pods()), func(p *cache.Pod) bool { return revisionOf(p) != u.running.Name })
	changed, err := u.out.RecordPorts(u.Store, ports, workload.RunningRevision{
		Workload: u.row, Key: object.KeyOf(u.running.Revision), Pods: pods, Requested: u.running == u.revisions.Desired,
	})
	if changed {
		u.out.Events = nil // the next step chooses the revision again
	}
	return changed, err
}

// loadNodes lists the nodes that are eligible or have Pods of the DaemonSet. A node's Pods include
// the pending Pods that are pinned to it.
func (u *update) loadNodes() error {
	pods, err := u.podsByNode()
	if err != nil {
		return err
	}
	shape := cache.ShapeIn(u.set.Namespace, podSpec(u.running.Revision, ""))
	for _, name := range slices.Sorted(maps.Keys(u.Cache.Nodes)) {
		n := u.Cache.Nodes[name]
		s := &nodeState{
			node: name, eligible: n.Known && u.Cache.View.Belongs(name, shape), keepsPods: u.Cache.View.Keeps(name, shape), pods: pods[name],
			offline: n.Ready != corev1.ConditionTrue || n.GoingDown(), lost: n.Lost(),
		}
		if slices.ContainsFunc(s.pods, func(p *cache.Pod) bool { return p.Active() && p.Ready }) {
			s.offline = s.offline || s.eligible && !u.Cache.View.Accepts(name, shape) // keep a healthy Pod if its replacement could not start
		}
		for _, p := range s.pods {
			if p.Finished() {
				key := slot{u.row.Key, name}
				u.backoffs[key], s.backoff = u.backoffs[key].Next(p, time.Now())
			}
		}
		if s.eligible || len(s.pods) > 0 {
			u.nodes = append(u.nodes, s)
		}
	}
	return nil
}

// podsByNode groups the DaemonSet's Pods by the node that they are bound or pinned to.
func (u *update) podsByNode() (map[string][]*cache.Pod, error) {
	out := map[string][]*cache.Pod{}
	for _, p := range u.pods() {
		node := p.Node
		if node == "" { // not scheduled yet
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
	w.restarted = object.RestartOf(u.set)
	failure := u.running.Status.Failure
	w.stableUnsafe = failure != nil && failure.Hazard != ""

	nodes := 0
	for _, s := range u.nodes {
		nodes += boolToInt(s.eligible && !s.offline)
	}
	if r := spec.UpdateStrategy.RollingUpdate; r != nil {
		scaled := func(v *intstr.IntOrString) int {
			if v == nil {
				return 0
			}
			n, _ := intstr.GetScaledValueFromIntOrPercent(v, nodes, true) // already validated
			return n
		}
		w.unavailable = scaled(r.MaxUnavailable)
		w.surge = scaled(r.MaxSurge)
	}
	if len(cache.ShapeOf(&u.running.Spec.Template.Spec).Ports) > 0 {
		w.surge, w.unavailable = 0, max(w.unavailable, w.surge) // two Pods cannot share a host port
	}
	if stable := u.revisions.Stable(); stable != nil && u.running == u.revisions.Desired && u.running.Status.Healthy == nil {
		w.stable = stable.Name
		before := cache.ShapeIn(u.set.Namespace, podSpec(stable.Revision, ""))
		for _, s := range u.nodes {
			s.newlyEligible = len(s.pods) == 0 && !u.Cache.View.Belongs(s.node, before)
		}
	}
	for _, s := range u.nodes {
		w.downBefore[s.node] = isDownBefore(u.running.Revision, s.node)
	}
	u.strategy = w
}

// updateFromEmpty determines whether the update started from zero Pods and persists the result.
func (u *update) updateFromEmpty() {
	w := &u.strategy
	was := u.running.Annotations[annotationFromEmpty] != ""
	empty := !hasPod(u.nodes, func(p *cache.Pod) bool { return p.Active() || revisionOf(p) == w.update })
	w.fromEmpty = w.stable != "" && !w.runsStable(u.nodes) && (was || empty)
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
	allowed := u.budgets.DisruptionsAllowed(u.set.Namespace)
	var held []string
	for _, r := range u.step.remove {
		if r.stopsFirst {
			next := newPod(u.set, u.running.Revision, r.pod.Node, 0, "", u.now)
			u.ApplyAccount(next, u.set)
			if held, err := u.imageGate().Holds(r.pod, next); err != nil {
				return err
			} else if held {
				continue
			}
		}
		if allowed != nil && r.pod.Active() && r.pod.Ready {
			if blocking := allowed.BlockedBy(r.pod); len(blocking) > 0 {
				held = blocking
				continue
			}
			allowed.Spend(r.pod)
		}
		stopped, err := u.out.Stop(u.Store, r.pod, r.why, u.now)
		if err != nil {
			return err
		}
		if stopped && r.broken && u.nodeAtFault(r.pod) {
			u.markDownBefore(r.pod.Node)
		}
	}
	u.out.HeldBy(u.budgets, u.row.Key, held, func() { u.Queue.Add(u.row.Key) })
	return nil
}

func (u *update) imageGate() workload.ImageGate {
	return workload.ImageGate{Term: u.Term, Out: &u.out, Revision: u.running.Name, Deferred: u.gone != nil}
}

// pods returns the DaemonSet's Pods, without those that the transaction deletes.
func (u *update) pods() []*cache.Pod {
	return slices.DeleteFunc(u.Cache.ByOwner[u.row.UID].Sorted(), func(p *cache.Pod) bool { return u.gone[p.Key] })
}

// nodeAtFault reports whether a broken Pod is more likely explained by its node than by its
// revision. Only then may the update ignore a failure on that node. Without this check, each bad
// revision would ignore its failure on the node that the previous bad revision broke, and would go
// on to break another node.
func (u *update) nodeAtFault(p *cache.Pod) bool {
	rev := u.revisions.Named(revisionOf(p))
	switch {
	case rev == nil:
		return false
	case rev.Status.Healthy != nil, isDownBefore(rev.Revision, p.Node):
		return true
	case slices.ContainsFunc(u.revisions.All, func(r *workload.Revision) bool { return r.Status.Healthy != nil }):
		return false // another revision has been healthy on every node
	}
	return hasPod(u.nodes, func(other *cache.Pod) bool { return other.Ready && revisionOf(other) == rev.Name })
}

// isDownBefore reports whether the Pod on node was already broken when rev replaced it.
func isDownBefore(rev *object.Revision, node string) bool {
	return node != "" && slices.Contains(strings.Split(rev.Annotations[annotationDownBefore], ","), node)
}

// markDownBefore records that the Pod on node was broken before the running revision replaced it.
func (u *update) markDownBefore(node string) {
	if node == "" || u.strategy.downBefore[node] {
		return
	}
	u.strategy.downBefore[node] = true
	if u.running.Annotations == nil {
		u.running.Annotations = map[string]string{}
	}
	existing := u.running.Annotations[annotationDownBefore]
	u.running.Annotations[annotationDownBefore] = strings.TrimPrefix(existing+","+node, ",")
	u.running.Changed = true
}

// createPods adds the new Pods to the proposal. A Pod that does not fit on its node is created as
// pending, with the reason in its status.
func (u *update) createPods() error {
	u.UpdateLoads()
	planned := u.step.create
	u.step.create = nil
	for _, c := range planned {
		rev := u.revisions.Named(c.revision).Revision
		p := newPod(u.set, rev, c.node, u.Random(), u.UID(), u.now)
		object.MarkRestarted(p, u.set)
		u.Cache.SetLimits(p)
		u.ApplyAccount(p, u.set)
		p = u.out.Admission.Pod(p, u.set)
		if p == nil {
			continue
		}
		u.step.create = append(u.step.create, c)
		request := placement.Pod{Key: p.Namespace + "/" + p.Name, Owner: u.row.UID, Shape: cache.ShapeFor(p), Labels: &placement.Labels{Namespace: u.set.Namespace, Set: p.Labels}}
		request.Shape.Pin = c.node
		if len(request.Shape.Claims) == 0 { // otherwise the scheduler binds the Pod together with its claims
			choice := placement.Choose(u.Cache.View, []placement.Pod{request})[0]
			controller.SetScheduled(p, choice, u.now)
			request.Node = choice.Node
			if request.Node != "" {
				u.out.Scheduled = append(u.out.Scheduled, request)
				u.out.AddEvent(controller.AboutObject(p), corev1.EventTypeNormal, "Scheduled", "assigned to %s by its DaemonSet", request.Node)
			} else {
				u.out.AddEvent(controller.AboutObject(p), corev1.EventTypeWarning, "FailedScheduling", "%s", choice.Refused)
			}
		}
		if err := u.out.Put(p, 0); err != nil {
			return err
		}
		u.out.AddEvent(u.out.About, corev1.EventTypeNormal, "SuccessfulCreate", "created pod %s with revision %d on node %s", p.Name, rev.Spec.Number, c.node)
	}
	return nil
}
