package apps

import (
	"cmp"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
)

// WaitsForOld reports whether a Pod is unscheduled and has a required anti-affinity to a scheduled
// Pod from another revision of the same workload.
func WaitsForOld(p *corev1.Pod, siblings []*corev1.Pod) bool {
	a := p.Spec.Affinity
	if p.Spec.NodeName != "" || p.DeletionTimestamp != nil || a == nil || a.PodAntiAffinity == nil {
		return false
	}
	return slices.ContainsFunc(siblings, func(old *corev1.Pod) bool {
		return old.Spec.NodeName != "" && !core.PodFinished(old) && kind.ControllerName(old) != kind.ControllerName(p) &&
			slices.ContainsFunc(a.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution, func(t corev1.PodAffinityTerm) bool { return excludes(&t, p, old) })
	})
}

// excludes reports whether an anti-affinity term of p matches another Pod in the same namespace.
func excludes(t *corev1.PodAffinityTerm, p, other *corev1.Pod) bool {
	for _, key := range t.MatchLabelKeys {
		if p.Labels[key] != other.Labels[key] {
			return false
		}
	}
	selector, err := metav1.LabelSelectorAsSelector(t.LabelSelector)
	return err == nil && selector.Matches(labels.Set(other.Labels))
}

// WorstFirst returns a comparison that orders a workload's Pods by problem severity, worst first. A
// Pod that only waits for old Pods to be deleted sorts after the Pods whose problems delay that
// deletion.
func WorstFirst(siblings []*corev1.Pod) func(a, b *corev1.Pod) int {
	rank := func(p *corev1.Pod) core.Severity {
		switch {
		case core.PodReady(p):
			return core.NoProblem
		case WaitsForOld(p, siblings):
			return core.Starting
		}
		return core.ProblemOf(p).Severity
	}
	return func(a, b *corev1.Pod) int { return cmp.Compare(rank(b), rank(a)) }
}

// explainSelfBlocking adds a finding if a new Pod cannot be scheduled because of its anti-affinity
// to old Pods. The finding states what must happen before an old Pod is deleted. The result is pods
// without the blocked Pods.
func explainSelfBlocking(e *kind.Explanation, d *appsv1.Deployment, pods []*corev1.Pod) []*corev1.Pod {
	blocked := slices.IndexFunc(pods, func(p *corev1.Pod) bool { return WaitsForOld(p, pods) })
	if blocked < 0 {
		return pods
	}
	others := slices.DeleteFunc(slices.Clone(pods), func(p *corev1.Pod) bool { return WaitsForOld(p, pods) })
	title := fmt.Sprintf("The rollout is stuck: pod/%s has an anti-affinity rule that conflicts with the Deployment's old Pods", pods[blocked].Name)
	line := "An old Pod will be deleted once enough Pods are available."
	if worst := core.WorstPod(others); worst != nil {
		line = fmt.Sprintf("The next old Pod will be deleted once pod/%s is ready: %s", worst.Name, core.WhyNotReady(worst))
	} else if r := d.Spec.Strategy.RollingUpdate; r != nil && r.MaxUnavailable != nil {
		if n, err := intstr.GetScaledValueFromIntOrPercent(r.MaxUnavailable, int(kind.Deref(d.Spec.Replicas)), false); err == nil && n == 0 {
			line = "The strategy allows no unavailable Pods. Set maxUnavailable: 1 so that an old Pod is deleted first."
		}
	}
	e.Findings = append([]kind.Finding{{About: "progress", At: e.Now, Title: title, Lines: []string{line}}}, e.Findings...)
	return others
}
