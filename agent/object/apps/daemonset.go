package apps

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// DaemonSetKind describes DaemonSets.
func DaemonSetKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "DaemonSet", APIVersion: "apps/v1", Short: "ds", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteOwned, Writer: kind.RoleEdit, Awaits: kind.Yes, OnDrain: kind.DrainLeaves,
		Without: "Selectable Index RestoreStatus Scale " + kind.WithoutRuns,
		Fields:  slices.Concat(daemonSetRules, podspec.TemplateFields("spec.template")),
		Pods:    kind.PodTraits{Serve: kind.Yes, RollOut: kind.Yes, Adopted: kind.No, NamedOnce: kind.No},
	}, kind.Parts[appsv1.DaemonSet]{
		Columns: daemonSetColumns, Default: defaultDaemonSet, Validate: validateDaemonSet,
		Immutable: func(next, old *appsv1.DaemonSet, p *schema.Problems) {
			if !schema.SameJSON(next.Spec.Selector, old.Spec.Selector) {
				p.Hint("spec.selector", "delete the DaemonSet and apply it again, or use a different name", "cannot be changed")
			}
		},
		Spec:   func(d *appsv1.DaemonSet) any { return &d.Spec },
		Status: func(next, old *appsv1.DaemonSet) { next.Status = old.Status },
		PodTemplate: func(d *appsv1.DaemonSet) kind.PodTemplate {
			return kind.PodTemplate{Path: "spec.template", Meta: &d.Spec.Template.ObjectMeta, Spec: &d.Spec.Template.Spec}
		},
		Health: daemonSetHealth, Progress: daemonSetProgress, Explain: explainDaemonSet,
		Selector: func(d *appsv1.DaemonSet) *metav1.LabelSelector { return d.Spec.Selector },
	})
}

var daemonSetRules = []schema.Rule{
	schema.Accept(
		"spec.revisionHistoryLimit", "spec.minReadySeconds", "spec.updateStrategy.type",
		"spec.updateStrategy.rollingUpdate.maxUnavailable", "spec.updateStrategy.rollingUpdate.maxSurge",
		"spec.selector.matchLabels", "spec.selector.matchExpressions.key",
		"spec.selector.matchExpressions.operator", "spec.selector.matchExpressions.values",
	),
	schema.ClusterSets("status"),
}

func defaultDaemonSet(d *appsv1.DaemonSet) {
	schema.SetDefault(&d.Spec.RevisionHistoryLimit, 10)
	u := &d.Spec.UpdateStrategy
	if u.Type == "" {
		u.Type = appsv1.RollingUpdateDaemonSetStrategyType
	}
	if u.Type == appsv1.OnDeleteDaemonSetStrategyType {
		u.RollingUpdate = nil // unused
	}
	if u.Type == appsv1.RollingUpdateDaemonSetStrategyType {
		if u.RollingUpdate == nil {
			u.RollingUpdate = &appsv1.RollingUpdateDaemonSet{}
		}
		schema.SetDefault(&u.RollingUpdate.MaxSurge, intstr.FromInt32(0))
		maxUnavailable := int32(1)
		if surge := u.RollingUpdate.MaxSurge; *surge != intstr.FromInt32(0) && *surge != intstr.FromString("0%") {
			maxUnavailable = 0 // maxSurge implies maxUnavailable 0
		}
		schema.SetDefault(&u.RollingUpdate.MaxUnavailable, intstr.FromInt32(maxUnavailable))
	}
	podspec.Default(&d.Spec.Template.Spec)
}

func validateDaemonSet(p *schema.Problems, d *appsv1.DaemonSet) {
	if len(d.Name) > maxSetNameLen {
		p.Add("metadata.name", "has %d characters; the limit for a DaemonSet is %d", len(d.Name), maxSetNameLen)
	}
	s := &d.Spec
	p.Between("spec.minReadySeconds", int64(s.MinReadySeconds), 0, 1<<31-1)
	p.Between("spec.revisionHistoryLimit", int64(*s.RevisionHistoryLimit), 0, 1000)
	const path = "spec.updateStrategy"
	switch u := &s.UpdateStrategy; {
	case u.Type == appsv1.RollingUpdateDaemonSetStrategyType:
		surge, ok1 := p.IntOrPercent(path+".rollingUpdate.maxSurge", *u.RollingUpdate.MaxSurge, 100)
		unavailable, ok2 := p.IntOrPercent(path+".rollingUpdate.maxUnavailable", *u.RollingUpdate.MaxUnavailable, 100)
		switch {
		case !ok1 || !ok2:
		case surge == 0 && unavailable == 0:
			p.Add(path+".rollingUpdate.maxUnavailable", "cannot be 0 when maxSurge is 0, because no Pod could be replaced")
		case surge > 0 && unavailable > 0:
			p.Hint(path+".rollingUpdate.maxSurge", "remove maxUnavailable", "cannot be combined with maxUnavailable: a new Pod starts either before or after the old one stops")
		}
	case u.Type != appsv1.OnDeleteDaemonSetStrategyType:
		p.Add(path+".type", "%q: must be RollingUpdate or OnDelete", schema.Clip(string(u.Type)))
	}
	validateSelector(p, s.Selector, s.Template.Labels)
	validateLongRunning(p, "DaemonSet", &s.Template.Spec)
	if s.Template.Spec.NodeName != "" {
		p.Hint("spec.template.spec.nodeName", "select nodes with nodeSelector: {kubernetes.io/hostname: "+schema.Clip(s.Template.Spec.NodeName)+"}", "not allowed, because a DaemonSet runs a Pod on every eligible node")
	}
}

// validateLongRunning rejects the fields that only apply to Pods that run to completion.
func validateLongRunning(p *schema.Problems, kindName string, template *corev1.PodSpec) {
	if policy := template.RestartPolicy; policy == corev1.RestartPolicyNever || policy == corev1.RestartPolicyOnFailure {
		p.Add("spec.template.spec.restartPolicy", "%q: must be Always in a %s", policy, kindName)
	}
	if template.ActiveDeadlineSeconds != nil {
		p.Add("spec.template.spec.activeDeadlineSeconds", "not allowed in a %s", kindName)
	}
}

var daemonSetColumns = []kind.ColumnOf[appsv1.DaemonSet]{
	kind.NameColumn[appsv1.DaemonSet](),
	{Name: "Desired", Type: kind.Integer, Cell: func(d *appsv1.DaemonSet, _ *kind.TableOptions) string {
		return kind.Itoa(d.Status.DesiredNumberScheduled)
	}},
	{Name: "Current", Type: kind.Integer, Cell: func(d *appsv1.DaemonSet, _ *kind.TableOptions) string {
		return kind.Itoa(d.Status.CurrentNumberScheduled)
	}},
	{Name: "Ready", Type: kind.Integer, Cell: func(d *appsv1.DaemonSet, _ *kind.TableOptions) string { return kind.Itoa(d.Status.NumberReady) }},
	{Name: "Up-to-date", Type: kind.Integer, Cell: func(d *appsv1.DaemonSet, _ *kind.TableOptions) string {
		return kind.Itoa(d.Status.UpdatedNumberScheduled)
	}},
	{Name: "Available", Type: kind.Integer, Cell: func(d *appsv1.DaemonSet, _ *kind.TableOptions) string { return kind.Itoa(d.Status.NumberAvailable) }},
	{Name: "Node Selector", Cell: func(d *appsv1.DaemonSet, _ *kind.TableOptions) string {
		return kind.OrNone(metav1.FormatLabelSelector(&metav1.LabelSelector{MatchLabels: d.Spec.Template.Spec.NodeSelector}))
	}},
	kind.AgeColumn[appsv1.DaemonSet](),
	{Name: "Containers", Wide: true, Cell: func(d *appsv1.DaemonSet, opt *kind.TableOptions) string {
		return kind.Containers(runningSpec(d, &d.Spec.Template, opt), func(c *corev1.Container) string { return c.Name })
	}},
	{Name: "Images", Wide: true, Cell: func(d *appsv1.DaemonSet, opt *kind.TableOptions) string {
		return kind.Images(runningSpec(d, &d.Spec.Template, opt))
	}},
	{Name: "Selector", Wide: true, Cell: func(d *appsv1.DaemonSet, _ *kind.TableOptions) string {
		return metav1.FormatLabelSelector(d.Spec.Selector)
	}},
}

// DaemonSetText returns a one-line summary of a DaemonSet's progress.
func DaemonSetText(d *appsv1.DaemonSet) string {
	s := &d.Status
	text := fmt.Sprintf("%d of %d available", s.NumberAvailable, s.DesiredNumberScheduled)
	if s.DesiredNumberScheduled == 0 {
		text = "no eligible nodes"
	}
	if updatesDaemons(d) && s.UpdatedNumberScheduled < s.DesiredNumberScheduled {
		text += fmt.Sprintf(", %d of %d updated", s.UpdatedNumberScheduled, s.DesiredNumberScheduled)
	}
	if old := s.CurrentNumberScheduled - s.UpdatedNumberScheduled; !updatesDaemons(d) && old > 0 {
		text += onDeleteSuffix(old)
	}
	if kept := daemonCondition(d, DaemonSetPodsKept); kept != "" {
		text += "; " + kept
	} else if s.NumberMisscheduled > 0 {
		text += fmt.Sprintf(", %d to be removed", s.NumberMisscheduled)
	}
	if away := daemonCondition(d, DaemonSetNodesAway); away != "" {
		text += "; " + away
	}
	return text
}

// onDeleteSuffix returns the text that follows the Pod counts of a workload with the OnDelete
// strategy.
func onDeleteSuffix(old int32) string {
	return fmt.Sprintf(", %d outdated and replaced only when deleted (OnDelete)", old)
}

// updatesDaemons reports whether a DaemonSet's Pods are updated automatically.
func updatesDaemons(d *appsv1.DaemonSet) bool {
	return d.Spec.UpdateStrategy.Type != appsv1.OnDeleteDaemonSetStrategyType
}

func daemonSetProgress(d *appsv1.DaemonSet, pods []*corev1.Pod) kind.Progress {
	s := &d.Status
	if s.ObservedGeneration < d.Generation {
		return kind.Progress{}
	}
	available := s.NumberAvailable >= s.DesiredNumberScheduled
	failure := daemonCondition(d, DaemonSetProgressing)
	rolledBack := isDaemonSetRolledBack(d)
	return kind.Progress{
		Summary: DaemonSetText(d) + core.PullSuffix(pods), Failure: failure, RolledBack: rolledBack, Kept: failure != "" && !rolledBack,
		Done: available && (rolledBack || !updatesDaemons(d) || s.UpdatedNumberScheduled >= s.DesiredNumberScheduled),
	}
}
