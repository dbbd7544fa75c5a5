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
		return nil, fmt.Errorf("operator %q: want In, NotIn, Exists, DoesNotExist, Gt or Lt", e.Operator)
	}
	return labels.NewRequirement(e.Key, op, e.Values)
}

// Reaches tells whether a node with this name and these labels reaches the data of a volume.
func Reaches(v *corev1.PersistentVolume, name string, node map[string]string) bool {
	if Remote(&v.Spec) != "" {
		return false
	}
	if v.Spec.NodeAffinity == nil || v.Spec.NodeAffinity.Required == nil {
		return true
	}
	if home := VolumeNode(v); home != "" {
		return home == name
	}
	for _, term := range v.Spec.NodeAffinity.Required.NodeSelectorTerms {
		if len(term.MatchExpressions) > 0 && meets(term.MatchExpressions, node) {
			return true
		}
	}
	return false
}

func meets(all []corev1.NodeSelectorRequirement, node map[string]string) bool {
	for i := range all {
		if r, err := requirement(&all[i]); err != nil || !r.Matches(labels.Set(node)) {
			return false
		}
	}
	return true
}

// Where says in words which nodes reach the data of a volume, empty if all do.
func Where(v *corev1.PersistentVolume) string {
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
