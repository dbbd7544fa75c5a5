package apps

import (
	"fmt"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// longestSet is the longest name that a StatefulSet may have: its Revisions add a dash and
// ten letters, and are named in a label of its Pods.
const longestSet = validation.LabelValueMaxLength - 11

// StatefulSetKind describes StatefulSets.
func StatefulSetKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "StatefulSet", APIVersion: "apps/v1", Short: "sts", Namespaced: true, Manifest: true, Since: kind.FormatReleased + 1,
		Restore: kind.RestoreLast, Deletion: kind.DeleteOwned, Writer: kind.RoleEdit, Awaits: kind.Yes, OnDrain: kind.DrainReplaces,
		Without: "Selectable Index RestoreStatus " + kind.WithoutRuns,
		Fields:  slices.Concat(statefulSetRules, claimTemplateRules, retentionRules, podspec.TemplateFields("spec.template")),
		Pods:    kind.PodTraits{Serve: kind.Yes, RollOut: kind.Yes, Adopted: kind.No, NamedOnce: kind.Yes},
	}, kind.Parts[appsv1.StatefulSet]{
		Columns: statefulSetColumns, Default: defaultStatefulSet, Validate: validateStatefulSet, Immutable: immutableStatefulSet,
		Spec:   func(s *appsv1.StatefulSet) any { return &s.Spec },
		Status: func(next, old *appsv1.StatefulSet) { next.Status = old.Status },
		PodTemplate: func(s *appsv1.StatefulSet) kind.PodTemplate {
			return kind.PodTemplate{Path: "spec.template", Meta: &s.Spec.Template.ObjectMeta, Spec: WithClaims(s, &s.Spec.Template.Spec, s.Name)}
		},
		Scale:  func(s *appsv1.StatefulSet) **int32 { return &s.Spec.Replicas },
		Health: statefulSetHealth,
		Progress: func(s *appsv1.StatefulSet, pods []*corev1.Pod) kind.Progress {
			if s.Status.ObservedGeneration < s.Generation {
				return kind.Progress{}
			}
			if more := len(pods) - int(kind.Deref(s.Spec.Replicas)); more > 0 && allThere(s) { // their volumes are in use until they are gone
				return kind.Progress{Summary: StatefulSetText(s) + ", " + kind.Count(more, "Pod") + " still stopping"}
			}
			back := RolledBack(s)
			return kind.Progress{Summary: StatefulSetText(s), Done: StatefulSetComplete(s) || back != "" && allThere(s), Failure: back, RolledBack: back != ""}
		},
		Explain: explainStatefulSet, NewIn: newInStatefulSet,
		Selector: func(s *appsv1.StatefulSet) *metav1.LabelSelector { return s.Spec.Selector },
	})
}

// newInStatefulSet names what builds of the first format with StatefulSets would pass over.
func newInStatefulSet(s *appsv1.StatefulSet) (uint32, string) {
	const since = kind.FormatReleased + 2
	policy := s.Spec.PersistentVolumeClaimRetentionPolicy
	switch r := s.Spec.UpdateStrategy.RollingUpdate; {
	case r != nil && r.MaxUnavailable != nil:
		return since, "spec.updateStrategy.rollingUpdate.maxUnavailable"
	case DeletesClaims(s):
		return since, "spec.persistentVolumeClaimRetentionPolicy.whenDeleted"
	case policy != nil && policy.WhenScaled == appsv1.DeletePersistentVolumeClaimRetentionPolicyType:
		return since, "spec.persistentVolumeClaimRetentionPolicy.whenScaled"
	}
	return 0, ""
}

var statefulSetRules = []schema.Rule{
	schema.Accept(
		"spec.replicas", "spec.revisionHistoryLimit", "spec.minReadySeconds", "spec.serviceName", "spec.podManagementPolicy",
		"spec.updateStrategy.type", "spec.updateStrategy.rollingUpdate.partition", "spec.updateStrategy.rollingUpdate.maxUnavailable", "spec.ordinals.start",
		"spec.selector.matchLabels", "spec.selector.matchExpressions.key",
		"spec.selector.matchExpressions.operator", "spec.selector.matchExpressions.values",
	),
	schema.ClusterSets("status"),
}

func defaultStatefulSet(s *appsv1.StatefulSet) {
	schema.SetDefault(&s.Spec.Replicas, 1)
	schema.SetDefault(&s.Spec.RevisionHistoryLimit, 10)
	if s.Spec.PodManagementPolicy == "" {
		s.Spec.PodManagementPolicy = appsv1.OrderedReadyPodManagement
	}
	u := &s.Spec.UpdateStrategy
	if u.Type == "" {
		u.Type = appsv1.RollingUpdateStatefulSetStrategyType
	}
	if u.Type == appsv1.RollingUpdateStatefulSetStrategyType {
		if u.RollingUpdate == nil {
			u.RollingUpdate = &appsv1.RollingUpdateStatefulSetStrategy{}
		}
		schema.SetDefault(&u.RollingUpdate.Partition, 0)
	}
	podspec.Default(&s.Spec.Template.Spec)
	for i := range s.Spec.VolumeClaimTemplates {
		podspec.DefaultClaimSpec(&s.Spec.VolumeClaimTemplates[i].Spec)
	}
}

func validateStatefulSet(p *schema.Problems, s *appsv1.StatefulSet) {
	if strings.Contains(s.Name, ".") {
		p.Add("metadata.name", "%q: the names of its Pods are host names, and have no dot", schema.Clip(s.Name))
	}
	if len(s.Name) > longestSet {
		p.Add("metadata.name", "has %d characters: a StatefulSet's may have %d", len(s.Name), longestSet)
	}
	spec := &s.Spec
	p.Between("spec.replicas", int64(*spec.Replicas), 0, schema.MaxReplicas)
	p.Between("spec.minReadySeconds", int64(spec.MinReadySeconds), 0, 1<<31-1)
	p.Between("spec.revisionHistoryLimit", int64(*spec.RevisionHistoryLimit), 0, 1000)
	if spec.Ordinals != nil {
		p.Between("spec.ordinals.start", int64(spec.Ordinals.Start), 0, 1<<30)
	}
	if spec.ServiceName != "" {
		p.Each("spec.serviceName", spec.ServiceName, validation.IsDNS1035Label(spec.ServiceName))
	}
	switch spec.PodManagementPolicy {
	case appsv1.OrderedReadyPodManagement, appsv1.ParallelPodManagement:
	default:
		p.Add("spec.podManagementPolicy", "%q: want OrderedReady or Parallel", schema.Clip(string(spec.PodManagementPolicy)))
	}
	switch u := &spec.UpdateStrategy; {
	case u.Type == appsv1.RollingUpdateStatefulSetStrategyType:
		p.Between("spec.updateStrategy.rollingUpdate.partition", int64(*u.RollingUpdate.Partition), 0, 1<<31-1)
		validateMaxUnavailable(p, u.RollingUpdate.MaxUnavailable)
	case u.Type != appsv1.OnDeleteStatefulSetStrategyType:
		p.Add("spec.updateStrategy.type", "%q: want RollingUpdate or OnDelete", schema.Clip(string(u.Type)))
	case u.RollingUpdate != nil:
		p.Add("spec.updateStrategy.rollingUpdate", "belongs to the type RollingUpdate, this is OnDelete")
	}
	validateClaimTemplates(p, s)
	validateRetention(p, s)
	validateSelector(p, spec.Selector, spec.Template.Labels)
	template := &spec.Template.Spec
	if policy := template.RestartPolicy; policy == corev1.RestartPolicyNever || policy == corev1.RestartPolicyOnFailure {
		p.Add("spec.template.spec.restartPolicy", "%q: Pods of a StatefulSet restart Always", policy)
	}
	if template.ActiveDeadlineSeconds != nil {
		p.Add("spec.template.spec.activeDeadlineSeconds", "Pods of a StatefulSet have no deadline")
	}
	if template.Hostname != "" {
		p.Hint("spec.template.spec.hostname", "remove it", "each Pod of a StatefulSet goes by its own name, like %s-0", s.Name)
	}
	if template.Subdomain != "" && template.Subdomain != spec.ServiceName {
		p.Hint("spec.template.spec.subdomain", "remove it", "is the StatefulSet's serviceName")
	}
}

func validateMaxUnavailable(p *schema.Problems, most *intstr.IntOrString) {
	const path = "spec.updateStrategy.rollingUpdate.maxUnavailable"
	if most == nil {
		return
	}
	switch n, err := intstr.GetScaledValueFromIntOrPercent(most, 100, true); {
	case err != nil:
		p.Add(path, "%q: want a number or a percentage, like 2 or 25%%", schema.Clip(most.String()))
	case n < 1:
		p.Add(path, "%s: at least one Pod has to go for its successor", most)
	}
}

func immutableStatefulSet(next, old *appsv1.StatefulSet, p *schema.Problems) {
	const hint = "delete the StatefulSet and apply it again, or give it another name"
	if !schema.SameJSON(next.Spec.Selector, old.Spec.Selector) {
		p.Hint("spec.selector", hint, "cannot be changed")
	}
	if next.Spec.ServiceName != old.Spec.ServiceName {
		p.Hint("spec.serviceName", hint, "cannot be changed: it is %q, and part of the names of the Pods", old.Spec.ServiceName)
	}
	immutableClaimTemplates(next, old, p)
}

var statefulSetColumns = []kind.ColumnOf[appsv1.StatefulSet]{
	{Name: "NAME", Cell: func(s *appsv1.StatefulSet, _ *kind.TableOptions) string { return s.Name }},
	{Name: "READY", Cell: func(s *appsv1.StatefulSet, _ *kind.TableOptions) string {
		return fmt.Sprintf("%d/%d", s.Status.ReadyReplicas, kind.Deref(s.Spec.Replicas))
	}},
	{Name: kind.ColumnAge, Cell: func(s *appsv1.StatefulSet, _ *kind.TableOptions) string { return kind.Stamp(s.CreationTimestamp.Time) }},
	{Name: "CONTAINERS", Wide: true, Cell: func(s *appsv1.StatefulSet, opt *kind.TableOptions) string {
		return kind.Containers(runningSpec(s, &s.Spec.Template, opt), func(c *corev1.Container) string { return c.Name })
	}},
	{Name: "IMAGES", Wide: true, Cell: func(s *appsv1.StatefulSet, opt *kind.TableOptions) string {
		return kind.Images(runningSpec(s, &s.Spec.Template, opt))
	}},
	{Name: "SELECTOR", Wide: true, Cell: func(s *appsv1.StatefulSet, _ *kind.TableOptions) string {
		return metav1.FormatLabelSelector(s.Spec.Selector)
	}},
}

func statefulSetHealth(s *appsv1.StatefulSet, pods func() []*corev1.Pod) kind.Health {
	want := kind.Deref(s.Spec.Replicas)
	out := kind.Health{Wanted: int(want)}
	if back := RolledBack(s); back != "" && s.Status.ReadyReplicas >= want {
		out.Problems = []string{fmt.Sprintf("statefulset %s/%s: %s", s.Namespace, s.Name, back)}
	}
	if why := HeldUpdate(s); why != "" {
		out.Problems = append(out.Problems, fmt.Sprintf("statefulset %s/%s is not updated: %s", s.Namespace, s.Name, why))
	}
	if s.Status.ReadyReplicas >= want {
		return out
	}
	text := fmt.Sprintf("statefulset %s/%s: %d of %d Pods ready", s.Namespace, s.Name, s.Status.ReadyReplicas, want)
	if why := ForbiddenClaim(s); why != "" {
		text += "; " + why
	} else if worst := core.WorstPod(pods()); worst != nil {
		text += "; " + worst.Name + ": " + core.WhyNotReady(worst)
	}
	out.Problems = append(out.Problems, text)
	return out
}

func explainStatefulSet(e *kind.Explanation, s *appsv1.StatefulSet, from kind.Facts) {
	e.State = e.Object + " has " + countsText(s)
	name := "sts/" + s.Name
	if s.Namespace != metav1.NamespaceDefault {
		name += " -n " + s.Namespace
	}
	pods := from.Pods(s)
	switch back := RolledBack(s); {
	case back != "":
		e.Add("rollback", e.Now, "Why it does not run what its template asks for: "+back,
			fmt.Sprintf("It stays so until another template is applied. \"skein restart %s\" tries this one again.", name))
	case HeldUpdate(s) != "":
		lines := []string{"It is replaced as soon as a node takes the new one: make room, or ask for less."}
		if claims := s.Spec.VolumeClaimTemplates; len(claims) > 0 {
			lines = append(lines, fmt.Sprintf("Its data can go to another node: \"skein volume move %s-%s-N%s\", with the number of the Pod.", claims[0].Name, s.Name, strings.TrimPrefix(name, "sts/"+s.Name)))
		}
		e.Add("rollout", e.Now, "Why the update does not get on: "+HeldUpdate(s), lines...)
	case ForbiddenClaim(s) != "":
		e.Add("claim", e.Now, "Why a Pod is missing: "+ForbiddenClaim(s), "It is made once that is allowed.")
	case s.Status.UpdatedReplicas < updatesWanted(s) && s.Status.AvailableReplicas < kind.Deref(s.Spec.Replicas):
		e.State += "; the next Pod is replaced once all others are available"
		if failed := failedUpdate(s, pods); failed != nil {
			by := "It is not rolled back by itself: a container of the new version has run, and may have changed the data."
			if !core.Started(failed) {
				by = "It is rolled back by itself if no container of the new version starts within ten minutes."
			}
			e.Add("rollout", e.Now, fmt.Sprintf("Why the update does not get on: pod/%s, the first of the new version, is not ready", failed.Name),
				fmt.Sprintf("Apply what mends it, and the update goes on from there, or go back to the last healthy version: \"skein rollout undo %s\".", name), by)
		}
	}
	for _, p := range pods {
		if p.DeletionTimestamp != nil { // else it tells so itself
			core.ExplainStaying(e, p, from)
		}
	}
	core.ExplainWorstPod(e, pods, from)
	if len(e.Matters) == 0 {
		e.Add("fine", e.Now, "Nothing about it wants explaining.")
	}
}

// failedUpdate returns the Pod of the new revision by which an update is held up, nil if it is on
// its way.
func failedUpdate(s *appsv1.StatefulSet, pods []*corev1.Pod) *corev1.Pod {
	for _, p := range pods {
		if p.Labels[appsv1.ControllerRevisionHashLabelKey] == s.Status.UpdateRevision && s.Status.UpdateRevision != s.Status.CurrentRevision &&
			core.ProblemOf(p).Severity >= core.NotReady {
			return p
		}
	}
	return nil
}

// StatefulSetComplete tells whether all Pods of a StatefulSet are there, available and as its
// template asks for, as far as its strategy replaces them.
func StatefulSetComplete(s *appsv1.StatefulSet) bool {
	return s.Status.ObservedGeneration >= s.Generation && allThere(s) && s.Status.UpdatedReplicas >= updatesWanted(s)
}

// allThere tells whether a StatefulSet has as many Pods as it wants, all of them available.
func allThere(s *appsv1.StatefulSet) bool {
	want := kind.Deref(s.Spec.Replicas)
	return s.Status.Replicas == want && s.Status.AvailableReplicas == want
}

// updatesWanted is how many Pods are to be of the newest revision.
func updatesWanted(s *appsv1.StatefulSet) int32 {
	if s.Spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType {
		return 0
	}
	held := int32(0)
	if r := s.Spec.UpdateStrategy.RollingUpdate; r != nil && r.Partition != nil {
		held = *r.Partition
	}
	return max(0, kind.Deref(s.Spec.Replicas)-held)
}

// StatefulSetText says in a line how far a StatefulSet is.
func StatefulSetText(s *appsv1.StatefulSet) string {
	text := countsText(s)
	if why := ForbiddenClaim(s); why != "" {
		text += "; " + why
	}
	if why := HeldUpdate(s); why != "" {
		text += "; " + why
	}
	return text
}

func countsText(s *appsv1.StatefulSet) string {
	want := kind.Deref(s.Spec.Replicas)
	text := fmt.Sprintf("%d of %d available", min(want, s.Status.AvailableReplicas), want)
	if more := s.Status.Replicas - want; more > 0 {
		text += fmt.Sprintf(", %d to be removed", more)
	}
	if updates := updatesWanted(s); s.Status.UpdatedReplicas < updates {
		text += fmt.Sprintf(", %d of %d updated", s.Status.UpdatedReplicas, updates)
	} else if old := min(want, s.Status.Replicas) - s.Status.UpdatedReplicas; old > 0 && updates < want && RolledBack(s) == "" {
		if s.Spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType {
			return text + untilDeleted(old)
		}
		text += fmt.Sprintf(", %d of an old revision and held by the partition", old)
	}
	return text
}
