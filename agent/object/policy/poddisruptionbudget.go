// Package policy describes the kinds of the Kubernetes policy group.
package policy

import (
	"fmt"

	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// PodDisruptionBudgetKind describes PodDisruptionBudgets.
func PodDisruptionBudgetKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "PodDisruptionBudget", APIVersion: "policy/v1", Short: "pdb", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing, Without: "Selectable Default Immutable PodTemplate Scale Index Health RestoreStatus Explain",
		Fields: podDisruptionBudgetRules,
	}, kind.Parts[policyv1.PodDisruptionBudget]{
		Columns: podDisruptionBudgetColumns, Validate: validatePodDisruptionBudget,
		Spec:   func(b *policyv1.PodDisruptionBudget) any { return &b.Spec },
		Status: func(next, old *policyv1.PodDisruptionBudget) { next.Status = old.Status },
	})
}

var podDisruptionBudgetRules = append(
	[]schema.Rule{schema.Accept("spec.minAvailable", "spec.maxUnavailable", "spec.unhealthyPodEvictionPolicy"), schema.ClusterSets("status")},
	schema.LabelSelectorRules("spec.selector")...,
)

func validatePodDisruptionBudget(p *schema.Problems, b *policyv1.PodDisruptionBudget) {
	s := &b.Spec
	p.LabelSelector(s.Selector, "spec.selector")
	switch {
	case s.MinAvailable == nil && s.MaxUnavailable == nil:
		p.Hint("spec", "set how many Pods must remain (minAvailable: 2) or how many may be down (maxUnavailable: 1)", "must set minAvailable or maxUnavailable")
	case s.MinAvailable != nil && s.MaxUnavailable != nil:
		p.Hint("spec.maxUnavailable", "keep one of them", "cannot be combined with minAvailable")
	}
	if s.MinAvailable != nil {
		p.IntOrPercent("spec.minAvailable", *s.MinAvailable, 100)
	}
	if s.MaxUnavailable != nil {
		p.IntOrPercent("spec.maxUnavailable", *s.MaxUnavailable, 100)
	}
	if u := s.UnhealthyPodEvictionPolicy; u != nil {
		p.OneOf("spec.unhealthyPodEvictionPolicy", string(*u), string(policyv1.IfHealthyBudget), string(policyv1.AlwaysAllow))
	}
}

// DesiredHealthy returns how many of the expected Pods a budget requires to be healthy. Percentages
// are rounded up, as in Kubernetes.
func DesiredHealthy(s *policyv1.PodDisruptionBudgetSpec, expected int) int {
	switch {
	case s.MinAvailable != nil:
		return scaled(s.MinAvailable, expected)
	case s.MaxUnavailable != nil:
		return max(0, expected-scaled(s.MaxUnavailable, expected))
	}
	return 0
}

func scaled(v *intstr.IntOrString, total int) int {
	n, err := intstr.GetScaledValueFromIntOrPercent(v, total, true)
	if err != nil {
		return 0 // unreachable: the value was validated
	}
	return n
}

var podDisruptionBudgetColumns = []kind.ColumnOf[policyv1.PodDisruptionBudget]{
	kind.NameColumn[policyv1.PodDisruptionBudget](),
	{Name: "Min Available", Cell: func(b *policyv1.PodDisruptionBudget, _ *kind.TableOptions) string {
		return budgetText(b.Spec.MinAvailable)
	}},
	{Name: "Max Unavailable", Cell: func(b *policyv1.PodDisruptionBudget, _ *kind.TableOptions) string {
		return budgetText(b.Spec.MaxUnavailable)
	}},
	{Name: "Allowed Disruptions", Type: kind.Integer, Cell: func(b *policyv1.PodDisruptionBudget, _ *kind.TableOptions) string {
		return fmt.Sprint(b.Status.DisruptionsAllowed)
	}},
	kind.AgeColumn[policyv1.PodDisruptionBudget](),
}

func budgetText(v *intstr.IntOrString) string {
	if v == nil {
		return "N/A"
	}
	return v.String()
}
