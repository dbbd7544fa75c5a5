package object

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// OnDrain returns how a Pod is treated when its node is drained.
func OnDrain(p *corev1.Pod) kind.Drain {
	if owner := BuiltinController(p); owner != nil && KindsByName[owner.Kind].OnDrain != kind.DrainNothing {
		return KindsByName[owner.Kind].OnDrain
	}
	if HasOperator(p) {
		return kind.DrainReplaces
	}
	return KindsByName[KindPod].OnDrain
}

// HasOperator reports whether a Pod has a controller that is not built in.
func HasOperator(p *corev1.Pod) bool {
	return metav1.GetControllerOfNoCopy(p) != nil && BuiltinController(p) == nil
}

// EvictionCondition returns the DisruptionTarget condition of a Pod that is marked for eviction, or
// nil for any other Pod.
func EvictionCondition(p *corev1.Pod) *corev1.PodCondition {
	i := slices.IndexFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.DisruptionTarget })
	if i < 0 || p.Status.Conditions[i].Status != corev1.ConditionTrue {
		return nil
	}
	return &p.Status.Conditions[i]
}
