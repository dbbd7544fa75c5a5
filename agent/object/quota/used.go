package quota

import (
	"iter"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/scheduling/usage"
)

// Charged reports whether a Pod counts against its namespace's quotas: it is bound to a node, is
// not being deleted or evicted, and has not finished.
func Charged(p *corev1.Pod) bool {
	return p.Spec.NodeName != "" && p.DeletionTimestamp == nil && p.Status.Phase != corev1.PodSucceeded && p.Status.Phase != corev1.PodFailed &&
		!slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Type == corev1.DisruptionTarget && c.Status == corev1.ConditionTrue
		})
}

// SetUsed records a namespace's usage in a quota's status. counted returns the total of a Count
// over the namespace's objects.
func SetUsed(q *corev1.ResourceQuota, pods iter.Seq[*corev1.Pod], counted func(Count) int64) {
	var ledger usage.Ledger
	ledger.Put(q.Namespace, ForPods(q), func(yield func(*usage.Pod) bool) {
		for p := range pods {
			if Charged(p) && !yield(PodUsage(&p.Spec)) {
				return
			}
		}
	})
	used := ledger.Used(q.Namespace, q.Name)
	q.Status = corev1.ResourceQuotaStatus{Hard: q.Spec.Hard.DeepCopy(), Used: corev1.ResourceList{}}
	for name := range q.Spec.Hard {
		if r, forPods := podResource(name); forPods {
			q.Status.Used[name] = quantity(r, used[r])
		} else if count, known := CountOf(name); known {
			q.Status.Used[name] = CountQuantity(name, counted(count))
		}
	}
}

// CountQuantity converts an object count or byte total to a quantity.
func CountQuantity(name corev1.ResourceName, n int64) resource.Quantity {
	if isStorage(name) {
		return quantity(usage.RequestsMemory, n)
	}
	return quantity(usage.Pods, n)
}
