package podspec

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/schema"
)

func (p *specValidator) runtimeClass(s *corev1.PodSpec, path string) {
	if name := s.RuntimeClassName; name != nil {
		p.Each(path+".runtimeClassName", *name, validation.IsDNS1123Subdomain(*name))
	}
	ValidateOverhead(p.Problems, s.Overhead, path+".overhead")
}

// ValidateOverhead validates the overhead of a Pod or a RuntimeClass.
func ValidateOverhead(p *schema.Problems, overhead corev1.ResourceList, path string) {
	for _, name := range slices.Sorted(maps.Keys(overhead)) {
		at := schema.Keyed(path, string(name))
		n := overhead[name]
		switch {
		case !slices.Contains(nodeResources, name):
			p.Hint(at, "use cpu, memory or ephemeral-storage", "is not supported as overhead")
		case n.Sign() < 0:
			p.Add(at, "%s: cannot be negative", n.String())
		}
	}
}

// ValidateTolerations validates tolerations outside a Pod spec.
func ValidateTolerations(problems *schema.Problems, list []corev1.Toleration, path string) {
	for i := range list {
		(&specValidator{problems}).toleration(&list[i], schema.Indexed(path, i))
	}
}

// KeepRuntimeClass preserves what a RuntimeClass may have added to a Pod when a manifest that omits
// it is applied again.
func KeepRuntimeClass(next, old *corev1.PodSpec) {
	if old.RuntimeClassName == nil {
		return
	}
	if next.Overhead == nil {
		next.Overhead = old.Overhead
	}
	if len(old.NodeSelector) > 0 {
		merged := maps.Clone(old.NodeSelector)
		maps.Copy(merged, next.NodeSelector)
		next.NodeSelector = merged
	}
	next.Tolerations = MergeTolerations(next.Tolerations, old.Tolerations)
}

// MergeTolerations returns list followed by the tolerations in more that it lacks.
func MergeTolerations(list, more []corev1.Toleration) []corev1.Toleration {
	list = slices.Clip(list)
	for _, t := range more {
		if !slices.ContainsFunc(list, func(o corev1.Toleration) bool { return equality.Semantic.DeepEqual(o, t) }) {
			list = append(list, t)
		}
	}
	return list
}
