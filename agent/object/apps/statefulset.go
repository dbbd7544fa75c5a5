package apps

import (
	"cmp"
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

// maxSetNameLen is the maximum length of a StatefulSet or DaemonSet name. Revision names add a dash
// and ten characters, and must fit in a Pod label.
const maxSetNameLen = validation.LabelValueMaxLength - 11

// StatefulSetKind describes StatefulSets.
func StatefulSetKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "StatefulSet", APIVersion: "apps/v1", Short: "sts", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteOwned, Writer: kind.RoleEdit, Awaits: kind.Yes, OnDrain: kind.DrainReplaces,
		Without: "Selectable Index RestoreStatus Ended Suspend Runs WarnOnCreate",
		Fields: slices.Concat(statefulSetRules, claimTemplateRules, retentionRules, podspec.TemplateFields("spec.template"), []schema.Rule{
			schema.Ignore("each StatefulSet Pod uses its own name as its host name", "spec.template.spec.hostname"),
		}),
		Pods: kind.PodTraits{Serve: kind.Yes, RollOut: kind.Yes, Adopted: kind.No, NamedOnce: kind.Yes},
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
			if excess := len(pods) - int(kind.Deref(s.Spec.Replicas)); excess > 0 && allAvailable(s) { // the volumes of these Pods are in use until the Pods are deleted
				return kind.Progress{Summary: StatefulSetText(s) + ", " + kind.Count(excess, "Pod") + " still stopping"}
			}
			rollback := RolledBack(s)
			return kind.Progress{Summary: StatefulSetText(s) + core.PullSuffix(pods), Done: StatefulSetComplete(s) || rollback != "" && allAvailable(s), Failure: rollback, RolledBack: rollback != ""}
		},
		Explain: explainStatefulSet, WarnOnUpdate: warnSmallerClaimTemplates,
		Selector: func(s *appsv1.StatefulSet) *metav1.LabelSelector { return s.Spec.Selector },
	})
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
		p.Add("metadata.name", "%q: cannot contain a dot, because Pod names are used as host names", schema.Clip(s.Name))
	}
	if len(s.Name) > maxSetNameLen {
		p.Add("metadata.name", "has %d characters; the limit for a StatefulSet is %d", len(s.Name), maxSetNameLen)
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
		p.Add("spec.podManagementPolicy", "%q: must be OrderedReady or Parallel", schema.Clip(string(spec.PodManagementPolicy)))
	}
	switch u := &spec.UpdateStrategy; {
	case u.Type == appsv1.RollingUpdateStatefulSetStrategyType:
		p.Between("spec.updateStrategy.rollingUpdate.partition", int64(*u.RollingUpdate.Partition), 0, 1<<31-1)
		validateMaxUnavailable(p, u.RollingUpdate.MaxUnavailable)
	case u.Type != appsv1.OnDeleteStatefulSetStrategyType:
		p.Add("spec.updateStrategy.type", "%q: must be RollingUpdate or OnDelete", schema.Clip(string(u.Type)))
	case u.RollingUpdate != nil:
		p.Add("spec.updateStrategy.rollingUpdate", "not allowed when the strategy type is OnDelete")
	}
	validateClaimTemplates(p, s)
	validateRetention(p, s)
	validateSelector(p, spec.Selector, spec.Template.Labels)
	template := &spec.Template.Spec
	if policy := template.RestartPolicy; policy == corev1.RestartPolicyNever || policy == corev1.RestartPolicyOnFailure {
		p.Add("spec.template.spec.restartPolicy", "%q: must be Always in a StatefulSet", policy)
	}
	if template.ActiveDeadlineSeconds != nil {
		p.Add("spec.template.spec.activeDeadlineSeconds", "not allowed in a StatefulSet")
	}
	if template.Subdomain != "" && template.Subdomain != spec.ServiceName {
		p.Hint("spec.template.spec.subdomain", "remove it", "must match the StatefulSet's serviceName")
	}
}

func validateMaxUnavailable(p *schema.Problems, maxUnavailable *intstr.IntOrString) {
	const path = "spec.updateStrategy.rollingUpdate.maxUnavailable"
	if maxUnavailable == nil {
		return
	}
	switch n, err := intstr.GetScaledValueFromIntOrPercent(maxUnavailable, 100, true); {
	case err != nil:
		p.Add(path, "%q: must be a number or a percentage, such as 2 or 25%%", schema.Clip(maxUnavailable.String()))
	case n < 1:
		p.Add(path, "%s: must allow at least one Pod to be unavailable", maxUnavailable)
	}
}

func immutableStatefulSet(next, old *appsv1.StatefulSet, p *schema.Problems) {
	const hint = "delete the StatefulSet and apply it again, or use a different name"
	if !schema.SameJSON(next.Spec.Selector, old.Spec.Selector) {
		p.Hint("spec.selector", hint, "cannot be changed")
	}
	if next.Spec.ServiceName != old.Spec.ServiceName {
		p.Hint("spec.serviceName", hint, "cannot be changed from %q, because it is part of the Pods' DNS names", old.Spec.ServiceName)
	}
	immutableClaimTemplates(next, old, p)
}

var statefulSetColumns = []kind.ColumnOf[appsv1.StatefulSet]{
	kind.NameColumn[appsv1.StatefulSet](),
	{Name: "Ready", Cell: func(s *appsv1.StatefulSet, _ *kind.TableOptions) string {
		return fmt.Sprintf("%d/%d", s.Status.ReadyReplicas, kind.Deref(s.Spec.Replicas))
	}},
	kind.AgeColumn[appsv1.StatefulSet](),
	{Name: "Containers", Wide: true, Cell: func(s *appsv1.StatefulSet, opt *kind.TableOptions) string {
		return kind.Containers(runningSpec(s, &s.Spec.Template, opt), func(c *corev1.Container) string { return c.Name })
	}},
	{Name: "Images", Wide: true, Cell: func(s *appsv1.StatefulSet, opt *kind.TableOptions) string {
		return kind.Images(runningSpec(s, &s.Spec.Template, opt))
	}},
	{Name: "Selector", Wide: true, SkeinOnly: true, Cell: func(s *appsv1.StatefulSet, _ *kind.TableOptions) string {
		return metav1.FormatLabelSelector(s.Spec.Selector)
	}},
}

func statefulSetHealth(s *appsv1.StatefulSet, pods func() []*corev1.Pod) kind.Health {
	want := kind.Deref(s.Spec.Replicas)
	out := kind.Health{Desired: int(want)}
	if rollback := RolledBack(s); rollback != "" && s.Status.ReadyReplicas >= want {
		out.Problems = []string{fmt.Sprintf("statefulset %s/%s: %s", s.Namespace, s.Name, rollback)}
	}
	if why := HeldUpdate(s); why != "" {
		out.Problems = append(out.Problems, fmt.Sprintf("statefulset %s/%s cannot be updated: %s", s.Namespace, s.Name, why))
	}
	if s.Status.UpdatedReplicas < desiredUpdated(s) {
		if why := core.StuckPull(pods()); why != "" {
			out.Problems = append(out.Problems, fmt.Sprintf("statefulset %s/%s: %s", s.Namespace, s.Name, why))
		}
	}
	if s.Status.Replicas > want {
		if blocker := scaleDownBlocker(s, pods()); blocker != nil {
			out.Problems = append(out.Problems, fmt.Sprintf("statefulset %s/%s cannot be scaled down until %s is ready: %s", s.Namespace, s.Name, blocker.Name, core.WhyNotReady(blocker)))
			return out
		}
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

func explainStatefulSet(e *kind.Explanation, s *appsv1.StatefulSet, facts kind.Facts) {
	e.State = e.Object + " has " + countsText(s)
	name := "sts/" + s.Name
	if s.Namespace != metav1.NamespaceDefault {
		name += " -n " + s.Namespace
	}
	pods := facts.Pods(s)
	switch rollback := RolledBack(s); {
	case rollback != "":
		e.Add("rollback", e.Now, "The update was rolled back: "+rollback,
			fmt.Sprintf(`The rollback stays in effect until the template changes. Run "skein restart %s" to retry this template.`, name))
	case HeldUpdate(s) != "":
		lines := []string{"The Pod will be updated once a node has room for the new version. Free up resources or lower the requests."}
		if claims := s.Spec.VolumeClaimTemplates; len(claims) > 0 {
			lines = append(lines, fmt.Sprintf(`To move its data to another node, run "skein volume move %s-%s-N%s", where N is the Pod's ordinal.`, claims[0].Name, s.Name, strings.TrimPrefix(name, "sts/"+s.Name)))
		}
		e.Add("rollout", e.Now, "The update is stuck: "+HeldUpdate(s), lines...)
	case ForbiddenClaim(s) != "":
		e.Add("claim", e.Now, "A Pod is missing: "+ForbiddenClaim(s), "The Pod will be created once its PersistentVolumeClaim can be created.")
	case s.Status.UpdatedReplicas < desiredUpdated(s) && s.Status.AvailableReplicas < kind.Deref(s.Spec.Replicas):
		e.State += "; the next Pod will be replaced once all others are available"
		if failed := failedUpdate(s, pods); failed != nil {
			rollbackNote := "The update will not be rolled back automatically, because a container of the new revision " +
				"has run and may have changed the data."
			if !RollsBack(s) {
				rollbackNote = "Automatic rollback is disabled for this StatefulSet."
			} else if !core.Started(failed) {
				rollbackNote = "The update will be rolled back automatically if no container of the new revision starts within ten minutes."
			}
			e.Add("rollout", e.Now, fmt.Sprintf("The update is stuck: the first updated Pod, pod/%s, is not ready", failed.Name),
				stuckAdvice(s, name, facts), rollbackNote)
		}
	}
	for _, p := range pods {
		if p.DeletionTimestamp != nil { // ExplainWorstPod covers the other Pods
			core.ExplainStaying(e, p, facts)
		}
	}
	if blocker := scaleDownBlocker(s, pods); blocker != nil {
		e.Add("scale", e.Now, "The scale-down is waiting: pod/"+blocker.Name+" is not ready",
			"Pods are removed in order, and only while those with lower ordinals are ready. Fix that Pod, or set podManagementPolicy to Parallel.")
	}
	core.ExplainPendingPull(e, pods)
	core.ExplainWorstPod(e, pods, facts)
	if len(e.Findings) == 0 {
		e.Add("fine", e.Now, "No problems found.")
	}
}

// scaleDownBlocker returns the unready Pod that keeps an ordered StatefulSet from removing its
// highest ordinal, or nil.
func scaleDownBlocker(s *appsv1.StatefulSet, pods []*corev1.Pod) *corev1.Pod {
	want := int(kind.Deref(s.Spec.Replicas))
	if s.Spec.PodManagementPolicy == appsv1.ParallelPodManagement || len(pods) <= want {
		return nil
	}
	pods = slices.SortedFunc(slices.Values(pods), func(a, b *corev1.Pod) int { // by ordinal
		return cmp.Or(cmp.Compare(len(a.Name), len(b.Name)), cmp.Compare(a.Name, b.Name))
	})
	last, lower := pods[len(pods)-1], pods[:len(pods)-1]
	if last.DeletionTimestamp != nil {
		return nil
	}
	if core.PodReady(last) {
		lower = pods[:want]
	}
	if i := slices.IndexFunc(lower, func(p *corev1.Pod) bool { return !core.PodReady(p) }); i >= 0 {
		return lower[i]
	}
	return nil
}

// failedUpdate returns the Pod of the new revision that blocks an update, or nil if the update is
// progressing.
func failedUpdate(s *appsv1.StatefulSet, pods []*corev1.Pod) *corev1.Pod {
	for _, p := range pods {
		if p.Labels[appsv1.ControllerRevisionHashLabelKey] == s.Status.UpdateRevision && s.Status.UpdateRevision != s.Status.CurrentRevision &&
			core.ProblemOf(p).Severity >= core.NotReady {
			return p
		}
	}
	return nil
}

// StatefulSetComplete reports whether all of a StatefulSet's Pods are available and, as far as its
// strategy requires, updated.
func StatefulSetComplete(s *appsv1.StatefulSet) bool {
	return s.Status.ObservedGeneration >= s.Generation && allAvailable(s) && s.Status.UpdatedReplicas >= desiredUpdated(s)
}

// allAvailable reports whether a StatefulSet has exactly the desired number of Pods and all are
// available.
func allAvailable(s *appsv1.StatefulSet) bool {
	want := kind.Deref(s.Spec.Replicas)
	return s.Status.Replicas == want && s.Status.AvailableReplicas == want
}

// desiredUpdated returns the number of Pods that should run the newest revision.
func desiredUpdated(s *appsv1.StatefulSet) int32 {
	if s.Spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType {
		return 0
	}
	partition := int32(0)
	if r := s.Spec.UpdateStrategy.RollingUpdate; r != nil && r.Partition != nil {
		partition = *r.Partition
	}
	return max(0, kind.Deref(s.Spec.Replicas)-partition)
}

// StatefulSetText returns a one-line summary of a StatefulSet's progress.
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
	if excess := s.Status.Replicas - want; excess > 0 {
		text += fmt.Sprintf(", %d to be removed", excess)
	}
	if updates := desiredUpdated(s); s.Status.UpdatedReplicas < updates {
		text += fmt.Sprintf(", %d of %d updated", s.Status.UpdatedReplicas, updates)
	} else if old := min(want, s.Status.Replicas) - s.Status.UpdatedReplicas; old > 0 && updates < want && RolledBack(s) == "" {
		if s.Spec.UpdateStrategy.Type == appsv1.OnDeleteStatefulSetStrategyType {
			return text + onDeleteSuffix(old)
		}
		text += fmt.Sprintf(", %d outdated and held back by the partition", old)
	}
	return text
}
