package autoscaling

import (
	autoscalingv2 "k8s.io/api/autoscaling/v2"
)

// The API groups through which a metrics adapter serves the metrics of type Pods and External.
const (
	GroupCustomMetrics   = "custom.metrics.k8s.io"
	GroupExternalMetrics = "external.metrics.k8s.io"
)

// NoAdapter explains why the metrics of one of these groups have no value.
func NoAdapter(group string) string {
	return "no APIService serves " + group + "; install a metrics adapter, such as KEDA or prometheus-adapter"
}

// AdapterWarnings returns a warning for each metric whose API group is not served. As in Kubernetes,
// an autoscaler does not scale down while any metric is unknown.
func AdapterWarnings(a *autoscalingv2.HorizontalPodAutoscaler, served func(group string) bool) (out []string) {
	for i := range a.Spec.Metrics {
		m := &a.Spec.Metrics[i]
		group := GroupExternalMetrics
		if m.Pods != nil {
			group = GroupCustomMetrics
		}
		if name := adapterMetric(m); name != "" && !served(group) {
			out = append(out, "metric "+name+" has no value and prevents scaling down: "+NoAdapter(group))
		}
	}
	return out
}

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
