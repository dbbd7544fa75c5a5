package replicaset

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// capacityPollInterval is how often the controller checks again whether an evicted Pod fits on
// another node.
const capacityPollInterval = 2 * time.Second

// update holds the state for building one proposal. The cache is locked throughout.
type update struct {
	*Controller
	set  apps.Replicas
	row  *state.Row
	now  time.Time // wall clock time
	gone map[state.Key]bool

	hash     string // template hash
	strategy strategy
	pods     []*cache.Pod
	step     step
	out      workload.Proposal
}

// write plans the next step and adds it to the proposal.
func (u *update) write() error {
	u.out.Admission = u.NewAdmission(u.Queue, u.row.Key, u.out.About)
	defer u.out.EndAdmission()
	u.hash = object.TemplateHash(u.set.Template)
	u.strategy = strategy{int(u.set.Desired), time.Duration(u.set.MinReady) * time.Second}
	for _, p := range u.Cache.ByOwner[u.row.UID].Sorted() {
		if !u.gone[p.Key] {
			u.pods = append(u.pods, p)
		}
	}
	unowned, clash, err := u.foreignPods()
	if err != nil {
		return err
	}
	u.step = u.strategy.Plan(u.pods, unowned, time.Now())
	u.removeOverQuota()
	if limit := u.PodsAtOnce(u.row); u.step.create > limit || len(u.step.remove) > limit {
		u.out.RequeueAfter = time.Nanosecond
		u.step.create = min(u.step.create, limit)
		u.step.remove = u.step.remove[:min(len(u.step.remove), limit)]
	}
	if u.step.requeueAfter > 0 {
		u.out.RequeueIn(u.step.requeueAfter)
	}
	clash = slices.DeleteFunc(clash, func(p *cache.Pod) bool { return slices.Contains(u.step.adopt, p) })
	for _, do := range []func() error{u.adoptPods, u.removePods, u.createPods} {
		if err := do(); err != nil {
			return err
		}
	}
	return u.writeStatus(clash)
}

// removeOverQuota removes replacement Pods that were allowed to exceed the quota during a drain, if
// the drain has since been canceled. If the step was going to remove a surplus pending Pod, the
// replacement is removed instead.
func (u *update) removeOverQuota() {
	removing := make([]*cache.Pod, len(u.step.remove))
	for i, r := range u.step.remove {
		removing[i] = r.pod
	}
	for _, p := range workload.OverQuota(u.Cache, u.pods, removing) {
		rm := removal{p, workload.WhyOverQuota}
		if i := slices.IndexFunc(u.step.remove, func(r removal) bool { return r.pod.Waiting() }); i >= 0 {
			u.step.remove[i] = rm
		} else {
			u.step.remove = append(u.step.remove, rm)
		}
	}
}

// foreignPods returns the Pods that match the selector but do not belong to the ReplicaSet. clash
// lists all of those Pods, and unowned lists the ones that have no owner.
func (u *update) foreignPods() (unowned, clash []*cache.Pod, err error) {
	match, err := metav1.LabelSelectorAsSelector(u.set.Selector)
	if err != nil {
		return nil, nil, fmt.Errorf("selector of %s: %w", u.row.Key, err)
	}
	for _, p := range u.Cache.ByNamespace[u.row.Key.Namespace].Sorted() {
		if p.Owner == u.row.UID || u.gone[p.Key] || !p.Active() || !match.Matches(labels.Set(p.Labels)) {
			continue
		}
		clash = append(clash, p)
		if p.Owner == "" {
			unowned = append(unowned, p)
		}
	}
	return unowned, clash, nil
}

// adoptPods adopts unowned Pods, as Kubernetes does, and releases surplus adopted Pods. Pods that a
// user created are never deleted.
func (u *update) adoptPods() error {
	change := func(p *cache.Pod, refs []metav1.OwnerReference, reason, text string) error {
		if controller.Bytes(u.out.Ops) >= controller.MaxPodBytes {
			return nil // the changes so far trigger another sync, which handles the rest
		}
		pod, err := controller.ReadPod(u.Store, p)
		if err != nil {
			return err
		}
		others := slices.DeleteFunc(pod.OwnerReferences, func(ref metav1.OwnerReference) bool { return ref.UID == u.set.Object.GetUID() })
		pod.OwnerReferences = slices.Concat(others, refs)
		if err := u.out.Put(pod, p.Version); err != nil {
			return err
		}
		u.out.AddEvent(controller.AboutPod(p), corev1.EventTypeNormal, reason, "%s/%s %s", u.set.Kind, u.row.Key.Name, text)
		u.out.AddEvent(u.out.About, corev1.EventTypeNormal, reason, "pod %s: %s", p.Key.Name, text)
		return nil
	}
	for _, p := range u.step.adopt {
		if err := change(p, []metav1.OwnerReference{object.ControllerRef(u.set.Object)}, "Adopted", "adopted the Pod instead of creating a new one because it matches the selector"); err != nil {
			return err
		}
	}
	for _, p := range u.step.release {
		if err := change(p, nil, "Released", "released the Pod after scaling down; it keeps running until you delete it"); err != nil {
			return err
		}
	}
	return nil
}

func (u *update) removePods() error {
	allowance := u.budgets.DisruptionsAllowed(u.row.Key.Namespace)
	for _, r := range u.step.remove {
		if allowance != nil && r.pod.Evicted != "" && r.pod.Active() {
			if blocking := allowance.BlockedBy(r.pod); len(blocking) > 0 {
				u.out.Hold(u.Store, r.pod, core.BlockByBudgets(blocking, false))
				u.out.RequeueIn(capacityPollInterval)
				continue
			}
			allowance.Spend(r.pod)
		}
		if _, err := u.out.Stop(u.Store, r.pod, r.why, u.now); err != nil {
			return err
		}
	}
	return nil
}

// createPods proposes new Pods, scheduling those that fit. A replacement for an evicted Pod is only
// created if it fits.
func (u *update) createPods() error {
	if u.step.create == 0 {
		return nil
	}
	evicted := u.awaitingReplacement()
	pods := make([]*corev1.Pod, 0, u.step.create)
	requests := make([]scheduling.Pod, 0, u.step.create)
	var shared *scheduling.Shape // of the Pods that no webhook has seen
	for i := range u.step.create {
		draft := u.newPod()
		u.Cache.SetLimits(draft)
		u.ApplyAccount(draft, u.set.Object)
		if i == 0 {
			shared = cache.ShapeFor(draft)
		}
		if i < len(evicted) {
			object.RecordReplacedPod(draft, workload.EvictedPod(u.Cache, evicted[i]))
		}
		p := u.out.Admission.Pod(draft, u.set.Object)
		shape := shared
		if p == nil {
			continue
		}
		if p != draft {
			shape = cache.ShapeFor(p)
		}
		pods = append(pods, p)
		requests = append(requests, scheduling.Pod{
			Key: p.Namespace + "/" + p.Name, Owner: u.row.UID, Shape: shape, Replacement: i < len(evicted),
			Labels: &scheduling.Labels{Namespace: p.Namespace, Set: p.Labels},
		})
		if last := &requests[len(requests)-1]; last.Replacement {
			*last = u.Cache.Steer(*last, p.Namespace, evicted[i].Key.Name)
		}
	}
	if len(pods) == 0 {
		return nil
	}
	u.UpdateLoads()
	choices := make([]scheduling.Choice, len(pods))
	if !workload.HasClaims(requests) {
		choices = scheduling.Choose(u.Cache.View, requests)
	}
	for i, c := range choices {
		p := pods[i]
		if c.Refused != nil && len(evicted) > 0 {
			u.out.Hold(u.Store, evicted[0], core.BlockByRoom(c.Refused.String()))
			evicted = evicted[1:]
			u.out.RequeueIn(capacityPollInterval)
			continue
		}
		if err := u.out.Create(p, 0, requests[i], c, u.now, ""); err != nil {
			return err
		}
	}
	return nil
}

// awaitingReplacement returns the evicted Pods that have no replacement yet.
func (u *update) awaitingReplacement() (evicted []*cache.Pod) {
	hasReplacement := workload.Replaced{}
	for _, p := range u.pods {
		hasReplacement.Add(p)
	}

	for _, p := range u.pods {
		if p.Evicted != "" && p.Active() && !hasReplacement[p.Key.Name] {
			evicted = append(evicted, p)
		}
	}
	return evicted
}

// newPod returns a new, unscheduled Pod from the template.
func (u *update) newPod() *corev1.Pod {
	template := u.set.Template.DeepCopy()
	podLabels := maps.Clone(template.Labels)
	annotations := object.InheritedAnnotations(template.Annotations)
	podLabels[appsv1.ControllerRevisionHashLabelKey] = u.hash
	podspec.FromTemplate(&template.Spec)
	cache.PinToNodeName(&template.Spec)
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name: object.PodName(u.row.Key.Name, u.Random()), Namespace: u.row.Key.Namespace, UID: types.UID(u.UID()), CreationTimestamp: controller.Stamp(u.now), Generation: 1,
			Labels: podLabels, Annotations: annotations, OwnerReferences: []metav1.OwnerReference{object.ControllerRef(u.set.Object)},
		},
		Spec:   template.Spec,
		Status: corev1.PodStatus{Phase: corev1.PodPending},
	}
}

// writeStatus proposes the new status. If the status is unchanged, it adds a check that the
// ReplicaSet has not been modified.
func (u *update) writeStatus(clash []*cache.Pod) error {
	s := appsv1.ReplicaSetStatus{ObservedGeneration: u.set.Object.GetGeneration()}
	template := labels.SelectorFromSet(u.set.Template.Labels)
	outdated := 0
	for _, p := range u.pods {
		if !p.Active() {
			continue
		}
		s.Replicas++
		if template.Matches(labels.Set(p.Labels)) {
			s.FullyLabeledReplicas++
		}
		if p.Ready {
			s.ReadyReplicas++
		}
		if u.strategy.available(&u.step, p, time.Now()) {
			s.AvailableReplicas++
		}
		if fromTemplate(p) && p.Labels[appsv1.ControllerRevisionHashLabelKey] != u.hash {
			outdated++
		}
	}
	add := func(condType appsv1.ReplicaSetConditionType, text string) {
		c := appsv1.ReplicaSetCondition{Type: condType, Status: corev1.ConditionTrue, Reason: string(condType), Message: text, LastTransitionTime: controller.Stamp(u.now)}
		for _, prev := range u.set.Status.Conditions {
			if prev.Type == condType {
				c.LastTransitionTime = prev.LastTransitionTime
			}
		}
		s.Conditions = append(s.Conditions, c)
	}
	if outdated > 0 {
		add(apps.ReplicasOutdated, fmt.Sprintf("%s created from an earlier template", controller.PodsText(outdated)))
	}
	if why := cmp.Or(u.out.Admission.Refusal, u.forbidden()); why != "" {
		add(appsv1.ReplicaSetReplicaFailure, why)
		s.Conditions[len(s.Conditions)-1].Reason = controller.ReasonFailedCreate
	}
	if len(clash) > 0 {
		add(apps.ReplicasClash, u.reportClash(clash))
	} else {
		delete(u.clashes, u.row.Key)
	}
	u.set.SetStatus(s)
	return u.out.Finish(u.set.Object, u.row)
}

// forbidden returns why a quota or a LimitRange keeps a Pod pending, or "". Kubernetes would have
// failed to create that Pod.
func (u *update) forbidden() string {
	for _, p := range u.pods {
		if p.Waiting() && p.Refused != "" && u.Cache.View.Forbids(new(p.Placed())) != nil {
			return p.Refused
		}
	}
	return ""
}

// reportClash returns a message that names the Pods that match the selector but do not belong to
// the ReplicaSet. For each new clash, it emits one warning Event on the ReplicaSet and one on the
// Pod.
func (u *update) reportClash(clash []*cache.Pod) string {
	const limit = 5
	var names []string
	for _, p := range clash[:min(limit, len(clash))] {
		names = append(names, "pod "+p.Key.Name)
	}
	text := strings.Join(names, ", ")
	if more := len(clash) - limit; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	text += " match the selector but are not owned by this workload"
	if len(clash) == 1 {
		text = names[0] + " matches the selector but is not owned by this workload"
	}
	warned := u.clashes[u.row.Key]
	if warned == nil {
		warned = map[string]bool{}
		u.clashes[u.row.Key] = warned
	}
	for _, p := range clash {
		if uid := cmp.Or(p.Owner, p.Uid); !warned[uid] { // once per owner
			warned[uid] = true
			u.out.AddEvent(u.out.About, corev1.EventTypeWarning, string(apps.ReplicasClash), "pod %s matches the selector but is not owned by this workload", p.Key.Name)
			u.out.AddEvent(controller.AboutPod(p), corev1.EventTypeWarning, string(apps.ReplicasClash),
				"matches the selector of %s/%s but is not owned by it; Services and disruption budgets may treat this Pod as part of that workload", u.set.Kind, u.row.Key.Name)
		}
	}
	return text
}
