package storage

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
)

var operators = map[corev1.NodeSelectorOperator]selection.Operator{
	corev1.NodeSelectorOpIn: selection.In, corev1.NodeSelectorOpNotIn: selection.NotIn, corev1.NodeSelectorOpExists: selection.Exists,
	corev1.NodeSelectorOpDoesNotExist: selection.DoesNotExist, corev1.NodeSelectorOpGt: selection.GreaterThan, corev1.NodeSelectorOpLt: selection.LessThan,
}

func requirement(e *corev1.NodeSelectorRequirement) (*labels.Requirement, error) {
	op, known := operators[e.Operator]
	if !known {
		return nil, fmt.Errorf("operator %q: must be In, NotIn, Exists, DoesNotExist, Gt or Lt", e.Operator)
	}
	return labels.NewRequirement(e.Key, op, e.Values)
}

// Reaches reports whether the node with the given name and labels can access a volume's data.
func Reaches(v *corev1.PersistentVolume, name string, node map[string]string) bool {
	if Remote(&v.Spec) != "" {
		return false
	}
	if v.Spec.NodeAffinity == nil || v.Spec.NodeAffinity.Required == nil {
		return true
	}
	if owner := VolumeNode(v); owner != "" {
		return owner == name
	}
	for _, term := range v.Spec.NodeAffinity.Required.NodeSelectorTerms {
		if len(term.MatchExpressions) > 0 && matchesAll(term.MatchExpressions, node) {
			return true
		}
	}
	return false
}

func matchesAll(all []corev1.NodeSelectorRequirement, node map[string]string) bool {
	for i := range all {
		if r, err := requirement(&all[i]); err != nil || !r.Matches(labels.Set(node)) {
			return false
		}
	}
	return true
}

// AffinityText describes the nodes that can access a volume's data, or returns "" if all can.
func AffinityText(v *corev1.PersistentVolume) string {
	if v.Spec.NodeAffinity == nil || v.Spec.NodeAffinity.Required == nil {
		return ""
	}
	var terms []string
	for _, term := range v.Spec.NodeAffinity.Required.NodeSelectorTerms {
		var all []string
		for i := range term.MatchExpressions {
			if r, err := requirement(&term.MatchExpressions[i]); err == nil {
				all = append(all, strings.ReplaceAll(r.String(), ",", ", "))
			}
		}
		terms = append(terms, strings.Join(all, " and "))
	}
	return strings.Join(terms, ", or ")
}
