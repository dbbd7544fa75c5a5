// Package apps describes the workload kinds of the Kubernetes apps group and the Revisions that
// record their templates.
package apps

import (
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// DeploymentKind describes Deployments.
func DeploymentKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Deployment", APIVersion: "apps/v1", Short: "deploy", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteOwned, Writer: kind.RoleEdit, Awaits: kind.Yes, OnDrain: kind.DrainNothing, Without: "Selectable Index RestoreStatus Selector " + kind.WithoutRuns,
		Fields: slices.Concat(deploymentRules, podspec.TemplateFields("spec.template")),
		Pods:   kind.PodTraits{Serve: kind.Yes, RollOut: kind.Yes, Adopted: kind.No, NamedOnce: kind.No},
	}, kind.Parts[appsv1.Deployment]{
		Columns: deploymentColumns, Default: defaultDeployment, Validate: validateDeployment,
		Immutable: func(next, old *appsv1.Deployment, p *schema.Problems) {
			if !schema.SameJSON(next.Spec.Selector, old.Spec.Selector) {
				p.Hint("spec.selector", "delete the Deployment and apply it again, or use a different name", "cannot be changed")
			}
		},
		Spec:   func(d *appsv1.Deployment) any { return &d.Spec },
		Status: func(next, old *appsv1.Deployment) { next.Status = old.Status },
		PodTemplate: func(d *appsv1.Deployment) kind.PodTemplate {
			return kind.PodTemplate{Path: "spec.template", Meta: &d.Spec.Template.ObjectMeta, Spec: &d.Spec.Template.Spec}
		},
		Scale:  func(d *appsv1.Deployment) **int32 { return &d.Spec.Replicas },
		Health: deploymentHealth, Explain: explainDeployment,
	})
}

func defaultDeployment(d *appsv1.Deployment) {
	schema.SetDefault(&d.Spec.Replicas, 1)
	schema.SetDefault(&d.Spec.RevisionHistoryLimit, 10)
	schema.SetDefault(&d.Spec.ProgressDeadlineSeconds, 600)
	s := &d.Spec.Strategy
	if s.Type == "" {
		s.Type = appsv1.RollingUpdateDeploymentStrategyType
	}
	if s.Type == appsv1.RollingUpdateDeploymentStrategyType {
		if s.RollingUpdate == nil {
			s.RollingUpdate = &appsv1.RollingUpdateDeployment{}
		}
		schema.SetDefault(&s.RollingUpdate.MaxSurge, intstr.FromString("25%"))
		schema.SetDefault(&s.RollingUpdate.MaxUnavailable, intstr.FromString("25%"))
	}
	podspec.Default(&d.Spec.Template.Spec)
}

var deploymentRules = []schema.Rule{
	schema.Accept(
		"spec.replicas", "spec.revisionHistoryLimit", "spec.minReadySeconds", "spec.paused",
		"spec.progressDeadlineSeconds", "spec.strategy.type",
		"spec.strategy.rollingUpdate.maxSurge", "spec.strategy.rollingUpdate.maxUnavailable",
		"spec.selector.matchLabels", "spec.selector.matchExpressions.key",
		"spec.selector.matchExpressions.operator", "spec.selector.matchExpressions.values",
	),
	schema.ClusterSets("status"),
}

var deploymentColumns = []kind.ColumnOf[appsv1.Deployment]{
	kind.NameColumn[appsv1.Deployment](),
	{Name: "Ready", Cell: func(d *appsv1.Deployment, _ *kind.TableOptions) string {
		return fmt.Sprintf("%d/%d", d.Status.ReadyReplicas, kind.Deref(d.Spec.Replicas))
	}},
	{Name: "Up-to-date", Type: kind.Integer, Cell: func(d *appsv1.Deployment, _ *kind.TableOptions) string { return kind.Itoa(d.Status.UpdatedReplicas) }},
	{Name: "Available", Type: kind.Integer, Cell: func(d *appsv1.Deployment, _ *kind.TableOptions) string { return kind.Itoa(d.Status.AvailableReplicas) }},
	kind.AgeColumn[appsv1.Deployment](),
	{Name: "Containers", Wide: true, Cell: func(d *appsv1.Deployment, opt *kind.TableOptions) string {
		return kind.Containers(runningSpec(d, &d.Spec.Template, opt), func(c *corev1.Container) string { return c.Name })
	}},
	{Name: "Images", Wide: true, Cell: func(d *appsv1.Deployment, opt *kind.TableOptions) string {
		return kind.Images(runningSpec(d, &d.Spec.Template, opt))
	}},
	{Name: "Selector", Wide: true, Cell: func(d *appsv1.Deployment, _ *kind.TableOptions) string {
		return metav1.FormatLabelSelector(d.Spec.Selector)
	}},
	{Name: "Status", SkeinOnly: true, Cell: func(d *appsv1.Deployment, _ *kind.TableOptions) string { return State(d) }}, // last, because kubectl has no such column
}

func validateDeployment(p *schema.Problems, d *appsv1.Deployment) {
	s := &d.Spec
	p.Between("spec.replicas", int64(*s.Replicas), 0, schema.MaxReplicas)
	p.Between("spec.minReadySeconds", int64(s.MinReadySeconds), 0, 1<<31-1)
	p.Between("spec.revisionHistoryLimit", int64(*s.RevisionHistoryLimit), 0, 1000)
	p.Between("spec.progressDeadlineSeconds", int64(*s.ProgressDeadlineSeconds), 1, 1<<31-1)
	if *s.ProgressDeadlineSeconds <= s.MinReadySeconds && s.MinReadySeconds > 0 {
		p.Add("spec.progressDeadlineSeconds", "%d must be greater than minReadySeconds (%d)", *s.ProgressDeadlineSeconds, s.MinReadySeconds)
	}
	validateStrategy(p, &s.Strategy)
	validateSelector(p, s.Selector, s.Template.Labels)
	validateHashSelector(p, s)
	if core.Exclusive(s.Template.Annotations) && *s.Replicas > 1 {
		p.Hint("spec.replicas", "use one Deployment per Pod, or remove the annotation "+core.AnnotationExclusive,
			"%d: an exclusive Pod can have only one replica", *s.Replicas)
	}
	if policy := s.Template.Spec.RestartPolicy; policy == corev1.RestartPolicyNever || policy == corev1.RestartPolicyOnFailure {
		p.Add("spec.template.spec.restartPolicy", "%q: must be Always in a Deployment", policy)
	}
	if s.Template.Spec.ActiveDeadlineSeconds != nil {
		p.Add("spec.template.spec.activeDeadlineSeconds", "not allowed in a Deployment")
	}
}

func validateStrategy(p *schema.Problems, s *appsv1.DeploymentStrategy) {
	const path = "spec.strategy"
	switch s.Type {
	case appsv1.RecreateDeploymentStrategyType:
		if s.RollingUpdate != nil {
			p.Add(path+".rollingUpdate", "not allowed when the strategy type is Recreate")
		}
		return
	case appsv1.RollingUpdateDeploymentStrategyType:
	default:
		p.Add(path+".type", "%q: must be RollingUpdate or Recreate", schema.Clip(string(s.Type)))
		return
	}
	surge, ok1 := p.IntOrPercent(path+".rollingUpdate.maxSurge", *s.RollingUpdate.MaxSurge, 1000)
	unavailable, ok2 := p.IntOrPercent(path+".rollingUpdate.maxUnavailable", *s.RollingUpdate.MaxUnavailable, 100)
	if ok1 && ok2 && surge == 0 && unavailable == 0 {
		p.Add(path+".rollingUpdate.maxUnavailable", "cannot be 0 when maxSurge is 0, because no Pod could be replaced")
	}
}

func validateSelector(p *schema.Problems, sel *metav1.LabelSelector, template map[string]string) {
	const path = "spec.selector"
	if sel == nil || len(sel.MatchLabels)+len(sel.MatchExpressions) == 0 {
		p.Hint(path, "set selector.matchLabels to the template's labels", "is required and cannot be empty")
		return
	}
	before := len(p.List)
	p.Labels(sel.MatchLabels, path+".matchLabels")
	match, err := metav1.LabelSelectorAsSelector(sel)
	if err != nil {
		if len(sel.MatchExpressions) > 0 || len(p.List) == before { // otherwise p.Labels already reported it
			p.Add(path, "%s", schema.Terse(err.Error()))
		}
		return
	}
	if !match.Matches(labels.Set(template)) {
		p.Hint("spec.template.metadata.labels", fmt.Sprintf("the selector is %s", match), "do not match the selector")
	}
}

// validateHashSelector rejects a selector that depends on the label pod-template-hash. A Deployment
// gives that label its own value in each Pod, which the selector would not match.
func validateHashSelector(p *schema.Problems, s *appsv1.DeploymentSpec) {
	if s.Selector == nil {
		return
	}
	const text = "is set by the Deployment; remove it"
	if _, ok := s.Selector.MatchLabels[core.LabelTemplateHash]; ok {
		p.Add(schema.Keyed("spec.selector.matchLabels", core.LabelTemplateHash), text)
	}
	for i, e := range s.Selector.MatchExpressions {
		if e.Key == core.LabelTemplateHash && e.Operator == metav1.LabelSelectorOpIn {
			p.Add(schema.Indexed("spec.selector.matchExpressions", i), "%s "+text, core.LabelTemplateHash)
		}
	}
}
