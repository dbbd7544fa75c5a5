package statefulset

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// capacityPollInterval is how often the controller checks again whether a Pod fits on another node.
const capacityPollInterval = 2 * time.Second

// update holds the state for building one proposal. The cache is locked throughout.
type update struct {
	*Controller
	set  *appsv1.StatefulSet
	row  *state.Row
	now  time.Time // wall clock time
	gone map[state.Key]bool

	revisions []*revision // oldest first
	desired   *revision
	strategy  strategy
	pods      map[int]*cache.Pod // by ordinal
	step      step
	out       workload.Proposal

	claimed   []*logv1.Op // proposed claims
	guards    []*logv1.Op // quota checks for the proposed claims
	forbidden string      // why a claim was rejected, or ""
	held      string      // why a Pod cannot be updated to the new revision, or ""
}

// write plans the next step and adds it to the proposal.
func (u *update) write() error {
	u.out.Admission = u.NewAdmission(u.Queue, u.row.Key, u.out.About)
	defer u.out.EndAdmission()
	if err := u.loadRevisions(); err != nil {
		return err
	}
	u.loadPods()
	u.readStrategy()
	if err := u.rollBack(); err != nil {
		return err
	}
	u.step = u.strategy.Plan(u.pods, time.Now())
	if u.step.requeueAfter > 0 {
		u.out.RequeueIn(u.step.requeueAfter)
	}
	if limit := u.PodsAtOnce(u.row); len(u.step.create) > limit || len(u.step.remove) > limit {
		u.out.RequeueAfter = time.Nanosecond
		u.step.create = u.step.create[:min(len(u.step.create), limit)]
		u.step.remove = u.step.remove[:min(len(u.step.remove), limit)]
	}
	if err := u.removePods(); err != nil {
		return err
	}
	if err := u.releaseClaims(); err != nil {
		return err
	}
	for _, ordinal := range slices.Sorted(maps.Keys(u.pods)) {
		if u.strategy.inRange(ordinal) {
			if _, err := u.syncClaims(ordinal); err != nil {
				return err
			}
		}
	}
	if err := u.createPods(); err != nil {
		return err
	}
	if err := u.imageGate().Withdraw(slices.Collect(maps.Values(u.pods))); err != nil {
		return err
	}
	u.out.Ops = append(u.out.Ops, u.guards...)
	if err := u.writeRevisions(); err != nil {
		return err
	}
	return u.writeStatus()
}

// loadPods finds the Pod of each ordinal.
func (u *update) loadPods() {
	u.pods = map[int]*cache.Pod{}
	for key, p := range u.Cache.ByOwner[u.row.UID] {
		ordinal, ok := ordinalOf(u.set.Name, key.Name)
		if !ok || u.gone[key] {
			continue
		}
		u.pods[ordinal] = p
	}
}

// ordinalOf parses the ordinal from a Pod name.
func ordinalOf(set, pod string) (int, bool) {
	text, ok := strings.CutPrefix(pod, set+"-")
	n, err := strconv.Atoi(text)
	return n, ok && err == nil && n >= 0 && strconv.Itoa(n) == text
}

func (u *update) readStrategy() {
	spec := &u.set.Spec
	w := strategy{
		replicas: 1, minReady: time.Duration(spec.MinReadySeconds) * time.Second, parallel: spec.PodManagementPolicy == appsv1.ParallelPodManagement,
		onDelete: spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType, update: u.desired.obj.Name, proven: map[string]bool{}, backoff: u.backoff(),
	}
	if spec.Replicas != nil {
		w.replicas = int(*spec.Replicas)
	}
	if spec.Ordinals != nil {
		w.start = int(spec.Ordinals.Start)
	}
	if r := spec.UpdateStrategy.RollingUpdate; r != nil {
		if r.Partition != nil {
			w.partition = int(*r.Partition)
		}
		if r.MaxUnavailable != nil {
			w.unavailable, _ = intstr.GetScaledValueFromIntOrPercent(r.MaxUnavailable, w.replicas, true) // already validated
		}
	}
	for _, rev := range u.revisions {
		if rev.obj.Status.Healthy == nil {
			continue
		}
		w.proven[rev.obj.Name] = true
		if rev != u.desired {
			w.stable = rev.obj.Name
		}
	}
	if w.proven[w.update] && w.partition == 0 {
		w.stable = ""
	}
	w.reporting = u.Cache.ReportingSince
	u.strategy = w
}

func (u *update) removePods() error {
	allowance := u.budgets.DisruptionsAllowed(u.set.Namespace)
	var held []string
	for _, r := range u.step.remove {
		if r.why == outdated && r.pod.Active() && r.pod.Ready {
			held, err := u.holdUpdate(r.pod)
			if err != nil {
				return err
			}
			if held {
				continue
			}
		}
		if r.pod.Evicted != "" && r.pod.Active() && r.pod.Ready {
			if refused := u.RefuseReplacement(r.pod); refused != nil {
				u.out.Hold(u.Store, r.pod, core.BlockByRoom(refused.String()))
				u.out.RequeueIn(capacityPollInterval)
				continue
			}
		}
		if allowance != nil && r.pod.Active() && r.pod.Ready && u.strategy.inRange(ordinalIn(u.set, r.pod)) {
			if blocking := allowance.BlockedBy(r.pod); len(blocking) > 0 {
				held = blocking
				u.out.Hold(u.Store, r.pod, core.BlockByBudgets(blocking, allowance.NeverAllows(r.pod)))
				continue
			}
			allowance.Spend(r.pod)
		}
		if _, err := u.out.Stop(u.Store, r.pod, r.why, u.now); err != nil {
			return err
		}
	}
	u.out.HeldBy(u.budgets, u.row.Key, held, func() { u.Queue.Add(u.row.Key) })
	return nil
}

func ordinalIn(set *appsv1.StatefulSet, p *cache.Pod) int {
	n, _ := ordinalOf(set.Name, p.Key.Name)
	return n
}

// createPods proposes new Pods, scheduling those that fit.
func (u *update) createPods() error {
	var ready []creation // creations whose claims exist
	for _, c := range u.step.create {
		if taken, err := u.nameTaken(c); err != nil {
			return err
		} else if taken {
			continue
		}
		claimsExist, err := u.syncClaims(c.ordinal)
		if err != nil {
			return err
		}
		if claimsExist {
			ready = append(ready, c)
		}
	}
	u.step.create = nil
	pods := make([]*corev1.Pod, 0, len(ready))
	requests := make([]scheduling.Pod, 0, len(ready))
	for _, c := range ready {
		rev := u.revisions[slices.IndexFunc(u.revisions, func(r *revision) bool { return r.obj.Name == c.revision })]
		p := newPod(u.set, rev.obj, c.ordinal, u.UID(), u.now)
		u.Cache.SetLimits(p)
		u.ApplyAccount(p, u.set)

		exclusive, err := u.ExclusiveNamespace(p.Namespace)
		if err != nil {
			return err
		}
		if exclusive {
			core.InheritExclusive(p)
		}

		p = u.out.Admission.Pod(p, u.set)
		if p == nil {
			continue
		}
		if err := u.reportStaleData(c.ordinal); err != nil {
			return err
		}
		u.recordPod(rev, string(p.UID))
		u.step.create = append(u.step.create, c)
		pods = append(pods, p)
		requests = append(requests, scheduling.Pod{Key: p.Namespace + "/" + p.Name, Owner: u.row.UID, Shape: cache.ShapeFor(p), Labels: &scheduling.Labels{Namespace: u.set.Namespace, Set: p.Labels}})
	}
	if len(pods) == 0 {
		return nil
	}
	u.UpdateLoads()
	choices := make([]scheduling.Choice, len(pods))
	if !workload.HasClaims(requests) {
		u.Cache.View.Without(workload.PlacedKeys(u.gone), func() { choices = scheduling.Choose(u.Cache.View, requests) })
	}
	for i, c := range choices {
		p := pods[i]
		if err := u.out.Create(p, u.versionOf(object.KeyOf(p)), requests[i], c, u.now, " with revision "+p.Annotations[object.AnnotationRevision]); err != nil {
			return err
		}
	}
	return nil
}

// nameTaken reports whether an ordinal's Pod name is in use, either by a Pod that the StatefulSet
// does not own or by a Pod whose deletion is not complete yet. If the name belongs to a released
// Pod that matches the selector again, nameTaken adopts that Pod.
func (u *update) nameTaken(c creation) (bool, error) {
	key := state.Key{Kind: object.KindPod, Namespace: u.set.Namespace, Name: podName(u.set, c.ordinal)}
	other := u.Cache.Pods[key]
	if row, ok := u.Store.Get(key); ok && (other == nil || u.gone[key]) && (object.HasFinalizers(row) || object.Finalizing(row)) {
		u.out.RequeueIn(10 * time.Second) // the Pod may belong to an earlier StatefulSet, whose Pods do not enqueue this one
		return true, nil
	}
	if u.gone[key] {
		return false, nil
	}
	if other == nil {
		return false, nil
	}
	u.out.RequeueIn(10 * time.Second)
	match, err := metav1.LabelSelectorAsSelector(u.set.Spec.Selector)
	if err != nil {
		return true, fmt.Errorf("selector of %s: %w", u.row.Key, err)
	}
	ownRevision := slices.ContainsFunc(u.revisions, func(r *revision) bool { return r.obj.Name == revisionOf(other) })
	if other.Owner != "" || !ownRevision || !other.Active() || !match.Matches(labels.Set(other.Labels)) {
		u.out.AddEvent(u.out.About, corev1.EventTypeWarning, "FailedCreate", "pod %s already exists and is not owned by this StatefulSet", key.Name)
		return true, nil
	}
	pod, err := controller.ReadPod(u.Store, other)
	if err != nil {
		return true, err
	}
	pod.OwnerReferences = append(slices.Clone(pod.OwnerReferences), object.ControllerRef(u.set))
	u.out.AddEvent(controller.AboutPod(other), corev1.EventTypeNormal, "Adopted", "adopted by statefulset/%s because it matches the selector again", u.set.Name)
	return true, u.out.Put(pod, other.Version)
}

// versionOf returns the version on which the write of a new Pod is conditional. This is the version
// of the Pod with the same key that the transaction deletes, or 0 if there is no such Pod.
func (u *update) versionOf(key state.Key) uint64 {
	if p := u.Cache.Pods[key]; p != nil && u.gone[key] {
		return p.Version
	}
	return 0
}

// writeStatus proposes the new status. If the status is unchanged, it adds a check that the
// StatefulSet has not been modified.
func (u *update) writeStatus() error {
	old := u.set.Status
	s := appsv1.StatefulSetStatus{
		ObservedGeneration: u.set.Generation, CollisionCount: old.CollisionCount, Conditions: u.conditions(),
		UpdateRevision: u.desired.obj.Name, CurrentRevision: u.currentRevision(),
	}
	var due step
	for _, p := range u.pods {
		if !p.Active() {
			continue
		}
		s.Replicas++
		if p.Ready {
			s.ReadyReplicas++
		}
		if u.strategy.available(&due, p, time.Now()) {
			s.AvailableReplicas++
		}
		u.countRevision(&s, revisionOf(p))
	}
	for _, c := range u.step.create {
		s.Replicas++
		u.countRevision(&s, c.revision)
	}
	if due.requeueAfter > 0 {
		u.out.RequeueIn(due.requeueAfter)
	}
	u.set.Status = s
	return u.out.Finish(u.set, u.row)
}

// currentRevision returns the revision that the Pods are being updated from. It equals the update
// revision only once all Pods have been replaced and are ready, also on a return to an earlier
// revision. "kubectl rollout status" and Helm wait for that.
func (u *update) currentRevision() string {
	w := &u.strategy
	switch {
	case w.update != u.desired.obj.Name, w.replicas == 0 && len(u.pods) == 0:
		return w.update
	case w.stable != "":
		return w.stable
	}
	ready := 0
	for _, ordinal := range slices.Sorted(maps.Keys(u.pods)) {
		p := u.pods[ordinal]
		if revisionOf(p) != w.update {
			return revisionOf(p)
		}
		if p.Active() && p.Ready {
			ready++
		}
	}
	if ready < w.replicas {
		return cmp.Or(u.set.Status.CurrentRevision, w.update)
	}
	return w.update
}

func (u *update) countRevision(s *appsv1.StatefulSetStatus, revision string) {
	if revision == s.UpdateRevision {
		s.UpdatedReplicas++
	}
	if revision == s.CurrentRevision {
		s.CurrentReplicas++
	}
}
