package metrics

import (
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/apimachinery/pkg/api/resource"
)

var (
	autoscalerFamilies families

	autoscalerInfo       = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_info", "Scale target of the HorizontalPodAutoscaler. Always 1.", "namespace", "horizontalpodautoscaler", "scaletargetref_api_version", "scaletargetref_kind", "scaletargetref_name")
	autoscalerGeneration = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_metadata_generation", "Generation of the autoscaler's spec.", "namespace", "horizontalpodautoscaler")
	autoscalerMin        = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_spec_min_replicas", "Minimum number of replicas.", "namespace", "horizontalpodautoscaler")
	autoscalerMax        = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_spec_max_replicas", "Maximum number of replicas.", "namespace", "horizontalpodautoscaler")
	autoscalerCurrent    = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_status_current_replicas", "Number of replicas last observed by the autoscaler.", "namespace", "horizontalpodautoscaler")
	autoscalerDesired    = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_status_desired_replicas", "Number of replicas last requested by the autoscaler.", "namespace", "horizontalpodautoscaler")
	autoscalerCondition  = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_status_condition", "Conditions of the autoscaler. 1 for each condition's current status.", "namespace", "horizontalpodautoscaler", "condition", "status")
	autoscalerTarget     = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_spec_target_metric", "Target value of each metric. Utilization is in percent.", "namespace", "horizontalpodautoscaler", "metric_name", "metric_target_type")
	autoscalerMeasured   = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_status_target_metric", "Last measured value of each metric. Utilization is in percent.", "namespace", "horizontalpodautoscaler", "metric_name", "metric_target_type")
)

func (s *sink) autoscaler(a *autoscalingv2.HorizontalPodAutoscaler) {
	labels := []string{a.Namespace, a.Name}
	target := a.Spec.ScaleTargetRef
	s.emit(autoscalerInfo, 1, a.Namespace, a.Name, target.APIVersion, target.Kind, target.Name)
	s.emit(autoscalerGeneration, float64(a.Generation), labels...)
	s.optional(autoscalerMin, a.Spec.MinReplicas, labels...)
	s.emit(autoscalerMax, float64(a.Spec.MaxReplicas), labels...)
	s.emit(autoscalerCurrent, float64(a.Status.CurrentReplicas), labels...)
	s.emit(autoscalerDesired, float64(a.Status.DesiredReplicas), labels...)
	for _, c := range a.Status.Conditions {
		s.oneOf(autoscalerCondition, strings.ToLower(string(c.Status)), statuses, a.Namespace, a.Name, string(c.Type))
	}
	// Metrics can share a name, for example across containers. The last one wins, because
	// Prometheus rejects duplicate series.
	targets := map[[2]string]float64{}
	measured := map[[2]string]float64{}
	for _, m := range a.Spec.Metrics {
		if name, t := metricTarget(m); t != nil {
			addValues(targets, name, t.Value, t.AverageValue, t.AverageUtilization)
		}
	}
	for _, m := range a.Status.CurrentMetrics {
		if name, v := metricValue(m); v != nil {
			addValues(measured, name, v.Value, v.AverageValue, v.AverageUtilization)
		}
	}
	for f, all := range map[*family]map[[2]string]float64{autoscalerTarget: targets, autoscalerMeasured: measured} {
		for key, value := range all {
			s.emit(f, value, a.Namespace, a.Name, key[0], key[1])
		}
	}
}

func metricTarget(m autoscalingv2.MetricSpec) (string, *autoscalingv2.MetricTarget) {
	switch {
	case m.Resource != nil:
		return string(m.Resource.Name), &m.Resource.Target
	case m.ContainerResource != nil:
		return string(m.ContainerResource.Name), &m.ContainerResource.Target
	case m.Object != nil:
		return m.Object.Metric.Name, &m.Object.Target
	}
	return "", nil
}

func metricValue(m autoscalingv2.MetricStatus) (string, *autoscalingv2.MetricValueStatus) {
	switch {
	case m.Resource != nil:
		return string(m.Resource.Name), &m.Resource.Current
	case m.ContainerResource != nil:
		return string(m.ContainerResource.Name), &m.ContainerResource.Current
	case m.Object != nil:
		return m.Object.Metric.Name, &m.Object.Current
	}
	return "", nil
}

// addValues stores a metric's non-nil values, keyed by name and value type.
func addValues(dst map[[2]string]float64, name string, value, average *resource.Quantity, percent *int32) {
	if value != nil {
		dst[[2]string{name, "value"}] = quantityToFloat(*value)
	}
	if average != nil {
		dst[[2]string{name, "average"}] = quantityToFloat(*average)
	}
	if percent != nil {
		dst[[2]string{name, "utilization"}] = float64(*percent)
	}
}
