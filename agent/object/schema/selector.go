package schema

import (
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/intstr"
	fieldpath "k8s.io/apimachinery/pkg/util/validation/field"
)

// MaxReplicas is the maximum number of Pods that an object may request.
const MaxReplicas = 100_000

// LabelSelectorRules returns the rules that accept a label selector at path.
func LabelSelectorRules(path string) []Rule {
	return Within(path, []Rule{Accept("matchLabels", "matchExpressions.key", "matchExpressions.operator", "matchExpressions.values")})
}

// LabelSelector validates a selector as Kubernetes does. A nil selector is valid.
func (p *Problems) LabelSelector(s *metav1.LabelSelector, path string) {
	if s == nil {
		return
	}
	for _, e := range validation.ValidateLabelSelector(s, validation.LabelSelectorValidationOptions{}, fieldpath.NewPath(path)) {
		p.Add(e.Field, "%s", Terse(e.ErrorBody()))
	}
}

// IntOrPercent parses a number of Pods, or a percentage up to maxPercent. It reports whether the
// value is usable.
func (p *Problems) IntOrPercent(path string, v intstr.IntOrString, maxPercent int) (int, bool) {
	if v.Type == intstr.Int {
		return int(v.IntVal), p.Between(path, int64(v.IntVal), 0, MaxReplicas)
	}
	digits, isPercent := strings.CutSuffix(v.StrVal, "%")
	n, err := strconv.ParseUint(digits, 10, 16)
	if !isPercent || err != nil {
		p.Add(path, "%q: must be a number or a percentage, such as 25%%", Clip(v.StrVal))
		return 0, false
	}
	if int(n) > maxPercent {
		p.Add(path, "%q: must be at most %d%%", Clip(v.StrVal), maxPercent)
	}
	return int(n), true
}
