package autoscaling

import (
	"slices"

	autoscalingv2 "k8s.io/api/autoscaling/v2"

	"github.com/skein-dev/skein/agent/object/kind"
)

// Metrics of type Pods and External require a metrics adapter, which skein does not have, so their
// values are always unknown. An autoscaler that uses them scales up based on its other metrics. As
// in Kubernetes, it does not scale down while any metric is unknown.

// formatAdapterMetrics is the first stored format that supports such autoscalers.
const formatAdapterMetrics = kind.FormatReleased + 6

// adapterMetric returns the name of a Pods or External metric, or "" for other types.
func adapterMetric(m *autoscalingv2.MetricSpec) string {
	switch {
	case m.Resource != nil || m.ContainerResource != nil || m.Object != nil:
	case m.Type == autoscalingv2.PodsMetricSourceType && m.Pods != nil && m.External == nil:
		return m.Pods.Metric.Name
	case m.Type == autoscalingv2.ExternalMetricSourceType && m.External != nil && m.Pods == nil:
		return m.External.Metric.Name
	}
	return ""
}

func horizontalPodAutoscalerFormat(a *autoscalingv2.HorizontalPodAutoscaler) (format uint32, cause string) {
	if ScalesToZero(a) {
		return formatOnDemand, "minReplicas 0"
	}
	if slices.ContainsFunc(a.Spec.Metrics, func(m autoscalingv2.MetricSpec) bool { return CountsRequests(m.Object) }) {
		return formatOnDemand, "the metric " + RequestsPerSecond
	}
	for i := range a.Spec.Metrics {
		if name := adapterMetric(&a.Spec.Metrics[i]); name != "" {
			return formatAdapterMetrics, "the metric " + name
		}
	}
	return 0, ""
}
