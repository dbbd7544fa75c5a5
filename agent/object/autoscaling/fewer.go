package autoscaling

import (
	"fmt"
	"math"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object/kind"
)

// Fewer tells why a metric, by its place in the spec, lets no replica be removed though it is
// below its target: what each of the others would have to carry. Empty: it does not hold the
// number. ready is how many Pods of the target are: what containers use is an average over those.
func Fewer(a *autoscalingv2.HorizontalPodAutoscaler, at int, ready int32) string {
	left := a.Status.CurrentReplicas - 1
	if at >= len(a.Status.CurrentMetrics) || left < max(1, kind.Deref(a.Spec.MinReplicas)) {
		return ""
	}
	target, now := averages(&a.Spec.Metrics[at], &a.Status.CurrentMetrics[at])
	if target == nil || now == nil {
		return ""
	}
	measured := min(ready, a.Status.CurrentReplicas)
	if a.Spec.Metrics[at].Object != nil { // its average is over the replicas that are asked for
		measured = a.Status.CurrentReplicas
	}
	pods, each := "Pods", float64(measured)/float64(left)
	if left == 1 {
		pods = "Pod"
	}
	if want, have := target.AverageUtilization, now.AverageUtilization; want != nil && have != nil {
		if then := math.Round(float64(*have) * each); *have <= *want && then > float64(*want) {
			return fmt.Sprintf("%d %s would be at %.0f%%", left, pods, then)
		}
		return ""
	}
	want, have := target.AverageValue, now.AverageValue
	if want == nil || have == nil || have.Cmp(*want) > 0 {
		return ""
	}
	then := resource.NewMilliQuantity(int64(math.Round(have.AsApproximateFloat64()*each*1000)), have.Format)
	if have.Format == resource.BinarySI {
		then = resource.NewQuantity(int64(math.Round(have.AsApproximateFloat64()*each/(1<<20)))<<20, have.Format)
	}
	if then.Cmp(*want) <= 0 {
		return ""
	}
	if v := then.AsApproximateFloat64(); have.Format != resource.BinarySI && v >= 1 {
		return fmt.Sprintf("%d %s would be at %.1f", left, pods, v)
	}
	if a.Spec.Metrics[at].Object != nil {
		return fmt.Sprintf("%d %s would be at %s", left, pods, decimal(then))
	}
	return fmt.Sprintf("%d %s would be at %s", left, pods, then)
}

// averages are what a metric aims at and what it shows; nil where that is not known.
func averages(m *autoscalingv2.MetricSpec, now *autoscalingv2.MetricStatus) (*autoscalingv2.MetricTarget, *autoscalingv2.MetricValueStatus) {
	switch {
	case m.Resource != nil && now.Resource != nil:
		return &m.Resource.Target, &now.Resource.Current
	case m.ContainerResource != nil && now.ContainerResource != nil:
		return &m.ContainerResource.Target, &now.ContainerResource.Current
	case m.Object != nil && now.Object != nil:
		return &m.Object.Target, &now.Object.Current
	}
	return nil, nil
}
