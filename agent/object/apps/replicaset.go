package apps

import (
	"fmt"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// ReplicaSetKind describes ReplicaSets. Deployments use Revisions instead of ReplicaSets.
func ReplicaSetKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "ReplicaSet", APIVersion: "apps/v1", Short: "rs", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteOwned, Writer: kind.RoleEdit, Awaits: kind.Yes, OnDrain: kind.DrainReplaces,
		Without: "Index RestoreStatus " + kind.WithoutRuns, Selectable: []string{"status.replicas"},
		Fields: slices.Concat([]schema.Rule{
			schema.Accept(
				"spec.replicas", "spec.minReadySeconds", "spec.selector.matchLabels", "spec.selector.matchExpressions.key",
				"spec.selector.matchExpressions.operator", "spec.selector.matchExpressions.values",
			),
			schema.ClusterSets("status"),
		}, podspec.TemplateFields("spec.template")),
		Pods: kind.PodTraits{Serve: kind.Yes, RollOut: kind.No, Adopted: kind.Yes, NamedOnce: kind.No},
	}, kind.Parts[appsv1.ReplicaSet]{
		Columns: replicaColumns(func(s *appsv1.ReplicaSet) Replicas { return ReplicasOf(s) }),
		Default: func(s *appsv1.ReplicaSet) {
			schema.SetDefault(&s.Spec.Replicas, 1)
			podspec.Default(&s.Spec.Template.Spec)
		},
		Validate: func(p *schema.Problems, s *appsv1.ReplicaSet) {
			validateReplicas(p, "ReplicaSet", *s.Spec.Replicas, s.Spec.MinReadySeconds, &s.Spec.Template)
			validateSelector(p, s.Spec.Selector, s.Spec.Template.Labels)
		},
		Immutable: func(next, old *appsv1.ReplicaSet, p *schema.Problems) {
			if !schema.SameJSON(next.Spec.Selector, old.Spec.Selector) {
				p.Hint("spec.selector", "delete the ReplicaSet and apply it again, or use a different name", "cannot be changed")
			}
		},
		Spec:   func(s *appsv1.ReplicaSet) any { return &s.Spec },
		Status: func(next, old *appsv1.ReplicaSet) { next.Status = old.Status },
		PodTemplate: func(s *appsv1.ReplicaSet) kind.PodTemplate {
			return kind.PodTemplate{Path: "spec.template", Meta: &s.Spec.Template.ObjectMeta, Spec: &s.Spec.Template.Spec}
		},
		Scale: func(s *appsv1.ReplicaSet) **int32 { return &s.Spec.Replicas },
		Health: func(s *appsv1.ReplicaSet, pods func() []*corev1.Pod) kind.Health {
			return replicasHealth(ReplicasOf(s), pods)
		},
		Progress: func(s *appsv1.ReplicaSet, _ []*corev1.Pod) kind.Progress { return replicasProgress(ReplicasOf(s)) },
		Explain: func(e *kind.Explanation, s *appsv1.ReplicaSet, facts kind.Facts) {
			explainReplicas(e, ReplicasOf(s), facts)
		},
		Selector: func(s *appsv1.ReplicaSet) *metav1.LabelSelector { return s.Spec.Selector },
	})
}

// ReplicationControllerKind describes ReplicationControllers, the predecessor of ReplicaSets in the
// Kubernetes core group.
func ReplicationControllerKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "ReplicationController", APIVersion: "v1", Short: "rc", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteOwned, Writer: kind.RoleEdit, Awaits: kind.Yes, OnDrain: kind.DrainReplaces,
		Without: "Index RestoreStatus Immutable " + kind.WithoutRuns, Selectable: []string{"status.replicas"},
		Fields: slices.Concat([]schema.Rule{
			schema.Accept("spec.replicas", "spec.minReadySeconds", "spec.selector.*"), schema.ClusterSets("status"),
		}, podspec.TemplateFields("spec.template")),
		Pods: kind.PodTraits{Serve: kind.Yes, RollOut: kind.No, Adopted: kind.Yes, NamedOnce: kind.No},
	}, kind.Parts[corev1.ReplicationController]{
		Columns: replicaColumns(func(c *corev1.ReplicationController) Replicas { return ReplicasOf(c) }),
		Default: func(c *corev1.ReplicationController) {
			schema.SetDefault(&c.Spec.Replicas, 1)
			if c.Spec.Template == nil {
				c.Spec.Template = &corev1.PodTemplateSpec{}
			}
			if len(c.Spec.Selector) == 0 {
				c.Spec.Selector = c.Spec.Template.Labels
			}
			podspec.Default(&c.Spec.Template.Spec)
		},
		Validate: func(p *schema.Problems, c *corev1.ReplicationController) {
			validateReplicas(p, "ReplicationController", *c.Spec.Replicas, c.Spec.MinReadySeconds, c.Spec.Template)
			if len(c.Spec.Selector) == 0 {
				p.Hint("spec.selector", "add labels to the template", "is required and cannot be empty")
				return
			}
			p.Labels(c.Spec.Selector, "spec.selector")
			for key, value := range c.Spec.Selector {
				if got, ok := c.Spec.Template.Labels[key]; !ok || got != value {
					p.Hint("spec.template.metadata.labels", fmt.Sprintf("the selector requires %s=%s", schema.Clip(key), schema.Clip(value)), "do not match the selector")
					return
				}
			}
		},
		Spec:   func(c *corev1.ReplicationController) any { return &c.Spec },
		Status: func(next, old *corev1.ReplicationController) { next.Status = old.Status },
		PodTemplate: func(c *corev1.ReplicationController) kind.PodTemplate {
			if c.Spec.Template == nil {
				c.Spec.Template = &corev1.PodTemplateSpec{}
			}
			return kind.PodTemplate{Path: "spec.template", Meta: &c.Spec.Template.ObjectMeta, Spec: &c.Spec.Template.Spec}
		},
		Inherit: func(c *corev1.ReplicationController) {
			if len(c.Labels) == 0 {
				c.Labels = maps.Clone(c.Spec.Template.Labels)
			}
		},
		Scale: func(c *corev1.ReplicationController) **int32 { return &c.Spec.Replicas },
		Health: func(c *corev1.ReplicationController, pods func() []*corev1.Pod) kind.Health {
			return replicasHealth(ReplicasOf(c), pods)
		},
		Progress: func(c *corev1.ReplicationController, _ []*corev1.Pod) kind.Progress {
			return replicasProgress(ReplicasOf(c))
		},
		Explain: func(e *kind.Explanation, c *corev1.ReplicationController, facts kind.Facts) {
			explainReplicas(e, ReplicasOf(c), facts)
		},
		Selector: func(c *corev1.ReplicationController) *metav1.LabelSelector { return ReplicasOf(c).Selector },
	})
}

func validateReplicas(p *schema.Problems, kindName string, replicas, minReady int32, template *corev1.PodTemplateSpec) {
	p.Between("spec.replicas", int64(replicas), 0, schema.MaxReplicas)
	p.Between("spec.minReadySeconds", int64(minReady), 0, 1<<31-1)
	validateLongRunning(p, kindName, &template.Spec)
	if core.Exclusive(template.Annotations) {
		p.Hint("spec.template.metadata.annotations", "use a Deployment instead", "%s: not allowed, because a %s can run a Pod and its replacement at the same time", core.AnnotationExclusive, kindName)
	}
}

// replicaColumns returns the same columns as kubectl.
func replicaColumns[T any](convert func(*T) Replicas) []kind.ColumnOf[T] {
	cell := func(text func(r *Replicas) string) func(*T, *kind.TableOptions) string {
		return func(obj *T, _ *kind.TableOptions) string { r := convert(obj); return text(&r) }
	}
	return []kind.ColumnOf[T]{
		kind.NameColumn[T](),
		{Name: "Desired", Type: kind.Integer, Cell: cell(func(r *Replicas) string { return kind.Itoa(r.Desired) })},
		{Name: "Current", Type: kind.Integer, Cell: cell(func(r *Replicas) string { return kind.Itoa(r.Status.Replicas) })},
		{Name: "Ready", Type: kind.Integer, Cell: cell(func(r *Replicas) string { return kind.Itoa(r.Status.ReadyReplicas) })},
		kind.AgeColumn[T](),
		{Name: "Containers", Wide: true, Cell: cell(func(r *Replicas) string {
			return kind.Containers(&r.Template.Spec, func(c *corev1.Container) string { return c.Name })
		})},
		{Name: "Images", Wide: true, Cell: cell(func(r *Replicas) string { return kind.Images(&r.Template.Spec) })},
		{Name: "Selector", Wide: true, Cell: cell(func(r *Replicas) string { return metav1.FormatLabelSelector(r.Selector) })},
	}
}
