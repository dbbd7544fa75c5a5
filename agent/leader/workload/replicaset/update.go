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

// lookForRoom is how often an evicted Pod that fits nowhere else is looked at again.
const lookForRoom = 2 * time.Second

// An update is the work on one proposal. The cache is locked meanwhile.
type update struct {
	*Controller
	set  apps.Replicas
	row  *state.Row
	now  time.Time // by the wall clock
	gone map[state.Key]bool

	hash     string // of the template
	strategy strategy
	pods     []*cache.Pod
	step     step
	out      workload.Proposal
}

// write plans, and proposes the changes.
func (u *update) write() error {
	u.hash = object.TemplateHash(u.set.Template)
	u.strategy = strategy{int(u.set.Wanted), time.Duration(u.set.MinReady) * time.Second}
	for _, p := range u.Cache.ByOwner[u.row.UID].Sorted() {
		if !u.gone[p.Key] {
			u.pods = append(u.pods, p)
		}
	}
	free, clash, err := u.strangers()
	if err != nil {
		return err
	}
	u.step = u.strategy.Plan(u.pods, free, time.Now())
	u.leaveQuota()
	if most := u.PodsAtOnce(u.row); u.step.create > most || len(u.step.remove) > most {
		u.out.Again = time.Nanosecond
		u.step.create, u.step.remove = min(u.step.create, most), u.step.remove[:min(len(u.step.remove), most)]
	}
	if u.step.again > 0 {
		u.out.LookAgain(u.step.again)
	}
	clash = slices.DeleteFunc(clash, func(p *cache.Pod) bool { return slices.Contains(u.step.adopt, p) })
	for _, do := range []func() error{u.adoptPods, u.removePods, u.createPods} {
		if err := do(); err != nil {
			return err
		}
	}
	return u.writeStatus(clash)
}

// leaveQuota takes away what a quota has let in for a drain that was given up, rather than Pods that
// wait and are too many.
func (u *update) leaveQuota() {
	going := make([]*cache.Pod, len(u.step.remove))
	for i, r := range u.step.remove {
		going[i] = r.pod
	}
	for _, p := range workload.OverQuota(u.Cache, u.pods, going) {
		goes := removal{p, workload.WhyOverQuota}
		if i := slices.IndexFunc(u.step.remove, func(r removal) bool { return r.pod.Waiting() }); i >= 0 {
			u.step.remove[i] = goes
		} else {
			u.step.remove = append(u.step.remove, goes)
		}
	}
}

// strangers lists the Pods that the selector finds and that are others': clash has all of them,
// free those that nobody owns.
func (u *update) strangers() (free, clash []*cache.Pod, err error) {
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
			free = append(free, p)
		}
	}
	return free, clash, nil
}

// adoptPods takes over Pods that nobody owns, as Kubernetes has it, and lets go of those that are
// too many: what a person has made is not ended.
func (u *update) adoptPods() error {
	change := func(p *cache.Pod, refs []metav1.OwnerReference, reason, text string) error {
		if controller.Bytes(u.out.Ops) >= controller.MaxPodBytes {
			return nil // the change of the others has it looked at again
		}
		full, err := controller.ReadPod(u.Store, p)
		if err != nil {
			return err
		}
		full.OwnerReferences = refs
		if err := u.out.Put(full, p.Version); err != nil {
			return err
		}
		u.out.AddEvent(controller.AboutPod(p), corev1.EventTypeNormal, reason, "%s/%s %s", u.set.Kind, u.row.Key.Name, text)
		u.out.AddEvent(u.out.About, corev1.EventTypeNormal, reason, "pod %s: it %s", p.Key.Name, text)
		return nil
	}
	for _, p := range u.step.adopt {
		if err := change(p, []metav1.OwnerReference{object.Controls(u.set.Object)}, "Adopted", "has taken it over in place of a new Pod, as it has the labels of the selector"); err != nil {
			return err
		}
	}
	for _, p := range u.step.release {
		if err := change(p, nil, "Released", "lets it go, as fewer replicas are wanted: who has made it ends it"); err != nil {
			return err
		}
	}
	return nil
}

func (u *update) removePods() error {
	left := u.budgets.DisruptionsAllowed(u.row.Key.Namespace)
	for _, r := range u.step.remove {
		if left != nil && r.pod.Evicted != "" && r.pod.Active() {
			if against := left.Against(r.pod); len(against) > 0 {
				u.out.Hold(u.Store, r.pod, core.BlockByBudgets(against, false))
				u.out.LookAgain(lookForRoom)
				continue
			}
			left.Spend(r.pod)
		}
		if _, err := u.out.Stop(u.Store, r.pod, r.why, u.now); err != nil {
			return err
		}
	}
	return nil
}

// createPods proposes new Pods, placed already where they fit. One that is to take the place of an
// evicted Pod is made only where it fits.
func (u *update) createPods() error {
	if u.step.create == 0 {
		return nil
	}
	var leaving []*cache.Pod
	for _, p := range u.pods {
		if p.Evicted != "" && p.Active() {
			leaving = append(leaving, p)
		}
	}
	made, asked := make([]*corev1.Pod, u.step.create), make([]scheduling.Pod, u.step.create)
	var shape *scheduling.Shape
	for i := range made {
		made[i] = u.newPod()
		u.Cache.SetLimits(made[i])
		if i == 0 {
			shape = cache.ShapeFor(made[i])
		}
		asked[i] = scheduling.Pod{Key: made[i].Namespace + "/" + made[i].Name, Owner: u.row.UID, Shape: shape, Labels: &scheduling.Labels{Namespace: made[i].Namespace, Set: made[i].Labels}}
		if i < len(leaving) {
			old := leaving[i]
			object.NoteReplacedPod(made[i], object.ReplacedPod{Pod: old.Key.Name, Node: old.Node, Reason: string(corev1.DisruptionTarget), Why: old.Evicted})
			asked[i].Instead = true
		}
	}
	u.UpdateLoads()
	choices := make([]scheduling.Choice, len(made))
	if len(shape.Claims) == 0 { // else the scheduler places them, as it binds their claims with them
		choices = scheduling.Choose(u.Cache.View, asked)
	}
	for i, c := range choices {
		p := made[i]
		if c.Refused != nil && len(leaving) > 0 {
			u.out.Hold(u.Store, leaving[0], core.BlockByRoom(c.Refused.String()))
			leaving = leaving[1:]
			u.out.LookAgain(lookForRoom)
			continue
		}
		if err := u.out.Create(p, 0, asked[i], c, u.now, ""); err != nil {
			return err
		}
	}
	return nil
}

// newPod makes a Pod of the template. It is not placed yet.
func (u *update) newPod() *corev1.Pod {
	template := u.set.Template.DeepCopy()
	podLabels, annotations := maps.Clone(template.Labels), maps.Clone(template.Annotations)
	delete(annotations, object.AnnotationImages) // of a Pod that was made a template
	podLabels[appsv1.ControllerRevisionHashLabelKey] = u.hash
	podspec.DefaultNewPod(&template.Spec)
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Name: object.PodName(u.row.Key.Name, u.Random()), Namespace: u.row.Key.Namespace, UID: types.UID(u.UID()), CreationTimestamp: controller.Stamp(u.now), Generation: 1,
			Labels: podLabels, Annotations: annotations, OwnerReferences: []metav1.OwnerReference{object.Controls(u.set.Object)},
		},
		Spec:   template.Spec,
		Status: corev1.PodStatus{Phase: corev1.PodPending},
	}
}

// writeStatus proposes the status as it will be, or makes sure that the ReplicaSet is still what
// the proposal is based on.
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
		if isOwn(p) && p.Labels[appsv1.ControllerRevisionHashLabelKey] != u.hash {
			outdated++
		}
	}
	add := func(of appsv1.ReplicaSetConditionType, text string) {
		c := appsv1.ReplicaSetCondition{Type: of, Status: corev1.ConditionTrue, Reason: string(of), Message: text, LastTransitionTime: controller.Stamp(u.now)}
		for _, had := range u.set.Status.Conditions {
			if had.Type == of {
				c.LastTransitionTime = had.LastTransitionTime
			}
		}
		s.Conditions = append(s.Conditions, c)
	}
	if outdated > 0 {
		add(apps.ReplicasOutdated, fmt.Sprintf("%s of an earlier template", controller.PodsText(outdated)))
	}
	if len(clash) > 0 {
		add(apps.ReplicasClash, u.tellClash(clash))
	} else {
		delete(u.clashes, u.row.Key)
	}
	u.set.SetStatus(s)
	return u.out.Finish(u.set.Object, u.row)
}

// tellClash names the Pods that have the labels of the selector and are others', and tells both
// sides once.
func (u *update) tellClash(clash []*cache.Pod) string {
	const most = 5
	var names []string
	for _, p := range clash[:min(most, len(clash))] {
		names = append(names, "pod "+p.Key.Name)
	}
	text := strings.Join(names, ", ")
	if more := len(clash) - most; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	text += " have its labels, and are not its own"
	if len(clash) == 1 {
		text = names[0] + " has its labels, and is not its own"
	}
	told := u.clashes[u.row.Key]
	if told == nil {
		told = map[string]bool{}
		u.clashes[u.row.Key] = told
	}
	for _, p := range clash {
		if who := cmp.Or(p.Owner, p.Uid); !told[who] { // once for all Pods of an owner
			told[who] = true
			u.out.AddEvent(u.out.About, corev1.EventTypeWarning, string(apps.ReplicasClash), "pod %s has its labels, and is not its own", p.Key.Name)
			u.out.AddEvent(controller.AboutPod(p), corev1.EventTypeWarning, string(apps.ReplicasClash),
				"it has the labels that %s/%s selects, and is not its own: Services and budgets may take them for one", u.set.Kind, u.row.Key.Name)
		}
	}
	return text
}
