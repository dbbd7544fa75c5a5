package autoscaling

import (
	"fmt"
	"math"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object/kind"
)

// ScaleDownProjection describes the load that each remaining Pod would have after a scale-down,
// according to the metric at the given index. That explains why a metric that is below its target
// can still prevent a scale-down. The result is "" if the metric does not prevent one. ready is the
// number of ready Pods; container usage is averaged over those Pods.
func ScaleDownProjection(a *autoscalingv2.HorizontalPodAutoscaler, index int, ready int32) string {
	remaining := a.Status.CurrentReplicas - 1
	if index >= len(a.Status.CurrentMetrics) || remaining < max(1, kind.Deref(a.Spec.MinReplicas)) {
		return ""
	}
	target, current := averages(&a.Spec.Metrics[index], &a.Status.CurrentMetrics[index])
	if target == nil || current == nil {
		return ""
	}
	measured := min(ready, a.Status.CurrentReplicas)
	if a.Spec.Metrics[index].Object != nil { // object metrics are averaged over the requested replicas
		measured = a.Status.CurrentReplicas
	}
	pods := "Pods"
	factor := float64(measured) / float64(remaining)
	if remaining == 1 {
		pods = "Pod"
	}
	if want, got := target.AverageUtilization, current.AverageUtilization; want != nil && got != nil {
		if projected := math.Round(float64(*got) * factor); *got <= *want && projected > float64(*want) {
			return fmt.Sprintf("%d %s would be at %.0f%%", remaining, pods, projected)
		}
		return ""
	}
	want, got := target.AverageValue, current.AverageValue
	if want == nil || got == nil || got.Cmp(*want) > 0 {
		return ""
	}
	projected := resource.NewMilliQuantity(int64(math.Round(got.AsApproximateFloat64()*factor*1000)), got.Format)
	if got.Format == resource.BinarySI {
		projected = resource.NewQuantity(int64(math.Round(got.AsApproximateFloat64()*factor/(1<<20)))<<20, got.Format)
	}
	if projected.Cmp(*want) <= 0 {
		return ""
	}
	if v := projected.AsApproximateFloat64(); got.Format != resource.BinarySI && v >= 1 {
		return fmt.Sprintf("%d %s would be at %.1f", remaining, pods, v)
	}
	if a.Spec.Metrics[index].Object != nil {
		return fmt.Sprintf("%d %s would be at %s", remaining, pods, decimal(projected))
	}
	return fmt.Sprintf("%d %s would be at %s", remaining, pods, projected)
}

// averages returns a metric's target and current value, or nil if they are unknown.
func averages(m *autoscalingv2.MetricSpec, current *autoscalingv2.MetricStatus) (*autoscalingv2.MetricTarget, *autoscalingv2.MetricValueStatus) {
	switch {
	case m.Resource != nil && current.Resource != nil:
		return &m.Resource.Target, &current.Resource.Current
	case m.ContainerResource != nil && current.ContainerResource != nil:
		return &m.ContainerResource.Target, &current.ContainerResource.Current
	case m.Object != nil && current.Object != nil:
		return &m.Object.Target, &current.Object.Current
	}
	return nil, nil
}
