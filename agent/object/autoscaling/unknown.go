package autoscaling

import (
	autoscalingv2 "k8s.io/api/autoscaling/v2"

	"github.com/skein-dev/skein/agent/object/kind"
)

// Metrics of the types Pods and External come from an adapter, which a cluster without one does not
// know. An autoscaler that names them scales up by its other metrics. As in Kubernetes, it does not
// scale down while one is unknown.

// formatUnknown is the stored format whose builds read such autoscalers.
const formatUnknown = kind.FormatReleased + 6

// unknown names such a metric, and is empty of others.
func unknown(m *autoscalingv2.MetricSpec) string {
	switch {
	case m.Resource != nil || m.ContainerResource != nil || m.Object != nil:
	case m.Type == autoscalingv2.PodsMetricSourceType && m.Pods != nil && m.External == nil:
		return m.Pods.Metric.Name
	case m.Type == autoscalingv2.ExternalMetricSourceType && m.External != nil && m.Pods == nil:
		return m.External.Metric.Name
	}
	return ""
}

func newInHorizontalPodAutoscaler(a *autoscalingv2.HorizontalPodAutoscaler) (format uint32, because string) {
	for i := range a.Spec.Metrics {
		if name := unknown(&a.Spec.Metrics[i]); name != "" {
			return formatUnknown, "the metric " + name
		}
	}
	return 0, ""
}
