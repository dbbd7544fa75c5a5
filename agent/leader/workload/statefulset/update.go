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

// lookForRoom is how often a Pod that fits nowhere else is looked at again.
const lookForRoom = 2 * time.Second

// An update is the work on one proposal. The cache is locked meanwhile.
type update struct {
	*Controller
	set  *appsv1.StatefulSet
	row  *state.Row
	now  time.Time // by the wall clock
	gone map[state.Key]bool

	revisions []*revision // the oldest first
	wanted    *revision
	strategy  strategy
	pods      map[int]*cache.Pod // by ordinal
	step      step
	out       workload.Proposal

	claimed   []*logv1.Op // claims that are proposed,
	guards    []*logv1.Op // and what has quotas count them
	forbidden string      // why another claim is not; empty: all are there
	held      string      // why a Pod is not replaced by one of the new revision; empty: nothing is in the way
}

// write plans, and proposes the changes.
func (u *update) write() error {
	if err := u.loadRevisions(); err != nil {
		return err
	}
	u.loadPods()
	u.readStrategy()
	if err := u.rollBack(); err != nil {
		return err
	}
	u.step = u.strategy.Plan(u.pods, time.Now())
	if u.step.again > 0 {
		u.out.LookAgain(u.step.again)
	}
	if most := u.PodsAtOnce(u.row); len(u.step.create) > most || len(u.step.remove) > most {
		u.out.Again = time.Nanosecond
		u.step.create = u.step.create[:min(len(u.step.create), most)]
		u.step.remove = u.step.remove[:min(len(u.step.remove), most)]
	}
	if err := u.removePods(); err != nil {
		return err
	}
	if err := u.releaseClaims(); err != nil {
		return err
	}
	for _, ordinal := range slices.Sorted(maps.Keys(u.pods)) {
		if u.strategy.wants(ordinal) {
			if _, err := u.claims(ordinal); err != nil {
				return err
			}
		}
	}
	if err := u.createPods(); err != nil {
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

// ordinalOf reads the ordinal out of the name of a Pod.
func ordinalOf(set, pod string) (int, bool) {
	text, ok := strings.CutPrefix(pod, set+"-")
	n, err := strconv.Atoi(text)
	return n, ok && err == nil && n >= 0 && strconv.Itoa(n) == text
}

func (u *update) readStrategy() {
	spec := &u.set.Spec
	w := strategy{
		replicas: 1, minReady: time.Duration(spec.MinReadySeconds) * time.Second, parallel: spec.PodManagementPolicy == appsv1.ParallelPodManagement,
		onDelete: spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType, update: u.wanted.obj.Name, proven: map[string]bool{}, stays: u.stays(),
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
			w.unavailable, _ = intstr.GetScaledValueFromIntOrPercent(r.MaxUnavailable, w.replicas, true) // it is validated
		}
	}
	for _, rev := range u.revisions {
		if rev.obj.Status.Healthy == nil {
			continue
		}
		w.proven[rev.obj.Name] = true
		if rev != u.wanted {
			w.stable = rev.obj.Name
		}
	}
	if w.proven[w.update] && w.partition == 0 {
		w.stable = ""
	}
	u.strategy = w
}

func (u *update) removePods() error {
	left := u.budgets.DisruptionsAllowed(u.set.Namespace)
	var held []string
	for _, r := range u.step.remove {
		if r.why == outdated && r.pod.Active() && r.pod.Ready && u.keeps(r.pod) {
			continue
		}
		if r.pod.Evicted != "" && r.pod.Active() && r.pod.Ready {
			if refused := u.RefuseReplacement(r.pod); refused != nil {
				u.out.Hold(u.Store, r.pod, core.BlockByRoom(refused.String()))
				u.out.LookAgain(lookForRoom)
				continue
			}
		}
		if left != nil && r.pod.Active() && r.pod.Ready && u.strategy.wants(ordinalIn(u.set, r.pod)) {
			if against := left.Against(r.pod); len(against) > 0 {
				held = against
				u.out.Hold(u.Store, r.pod, core.BlockByBudgets(against, left.Never(r.pod)))
				continue
			}
			left.Spend(r.pod)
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

// createPods proposes new Pods, placed already where they fit.
func (u *update) createPods() error {
	var ready []creation // those whose claims are there
	for _, c := range u.step.create {
		if taken, err := u.taken(c); err != nil {
			return err
		} else if taken {
			continue
		}
		there, err := u.claims(c.ordinal)
		if err != nil {
			return err
		}
		if there {
			ready = append(ready, c)
		}
	}
	u.step.create = ready
	if len(u.step.create) == 0 {
		return nil
	}
	made := make([]*corev1.Pod, len(u.step.create))
	asked := make([]scheduling.Pod, len(made))
	for i, c := range u.step.create {
		if err := u.tellAge(c.ordinal); err != nil {
			return err
		}
		rev := u.revisions[slices.IndexFunc(u.revisions, func(r *revision) bool { return r.obj.Name == c.revision })]
		made[i] = newPod(u.set, rev.obj, c.ordinal, u.UID(), u.now)
		u.Cache.SetLimits(made[i])
		u.noteMade(rev, string(made[i].UID))
		asked[i] = scheduling.Pod{Key: made[i].Namespace + "/" + made[i].Name, Owner: u.row.UID, Shape: cache.ShapeFor(made[i]), Labels: &scheduling.Labels{Namespace: u.set.Namespace, Set: made[i].Labels}}
	}
	u.UpdateLoads()
	choices := make([]scheduling.Choice, len(made))
	if len(asked[0].Shape.Claims) == 0 { // else the scheduler places them, as it binds their claims with them
		u.Cache.View.Without(workload.PlacedKeys(u.gone), func() { choices = scheduling.Choose(u.Cache.View, asked) })
	}
	for i, c := range choices {
		p := made[i]
		if err := u.out.Create(p, u.versionOf(object.KeyOf(p)), asked[i], c, u.now, " of revision "+p.Annotations[object.AnnotationRevision]); err != nil {
			return err
		}
	}
	return nil
}

// taken tells whether a Pod that is not the StatefulSet's has the name of an ordinal, or one
// whose node has yet to say that it is gone. One that was released, and has the labels of the selector
// again, is taken back.
func (u *update) taken(c creation) (bool, error) {
	key := state.Key{Kind: object.KindPod, Namespace: u.set.Namespace, Name: podName(u.set, c.ordinal)}
	if u.gone[key] {
		return false, nil
	}
	other := u.Cache.Pods[key]
	if other == nil {
		return false, nil
	}
	u.out.LookAgain(10 * time.Second)
	match, err := metav1.LabelSelectorAsSelector(u.set.Spec.Selector)
	if err != nil {
		return true, fmt.Errorf("selector of %s: %w", u.row.Key, err)
	}
	made := slices.ContainsFunc(u.revisions, func(r *revision) bool { return r.obj.Name == revisionOf(other) })
	if other.Owner != "" || !made || !other.Active() || !match.Matches(labels.Set(other.Labels)) {
		u.out.AddEvent(u.out.About, corev1.EventTypeWarning, "FailedCreate", "there is another pod %s, which is not this StatefulSet's", key.Name)
		return true, nil
	}
	full, err := controller.ReadPod(u.Store, other)
	if err != nil {
		return true, err
	}
	full.OwnerReferences = append(slices.Clone(full.OwnerReferences), object.Controls(u.set))
	u.out.AddEvent(controller.AboutPod(other), corev1.EventTypeNormal, "Adopted", "it is statefulset/%s's again, as it has the labels of the selector", u.set.Name)
	return true, u.out.Put(full, other.Version)
}

// versionOf is what the log has under the name of a new Pod: one that goes in the same
// transaction, or nothing.
func (u *update) versionOf(key state.Key) uint64 {
	if p := u.Cache.Pods[key]; p != nil && u.gone[key] {
		return p.Version
	}
	return 0
}

// writeStatus proposes the status as it will be, or makes sure that the StatefulSet is still
// what the proposal is based on.
func (u *update) writeStatus() error {
	old := u.set.Status
	s := appsv1.StatefulSetStatus{
		ObservedGeneration: u.set.Generation, CollisionCount: old.CollisionCount, Conditions: u.conditions(),
		UpdateRevision: u.wanted.obj.Name, CurrentRevision: cmp.Or(u.strategy.stable, u.strategy.update),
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
	if due.again > 0 {
		u.out.LookAgain(due.again)
	}
	u.set.Status = s
	return u.out.Finish(u.set, u.row)
}

func (u *update) countRevision(s *appsv1.StatefulSetStatus, revision string) {
	if revision == s.UpdateRevision {
		s.UpdatedReplicas++
	}
	if revision == s.CurrentRevision {
		s.CurrentReplicas++
	}
}
