package metrics

import (
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/apimachinery/pkg/api/resource"
)

var (
	autoscalerFamilies families

	autoscalerInfo       = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_info", "What the HorizontalPodAutoscaler scales. Always 1.", "namespace", "horizontalpodautoscaler", "scaletargetref_api_version", "scaletargetref_kind", "scaletargetref_name")
	autoscalerGeneration = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_metadata_generation", "Generation of its spec.", "namespace", "horizontalpodautoscaler")
	autoscalerMin        = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_spec_min_replicas", "Fewest replicas that it may ask for.", "namespace", "horizontalpodautoscaler")
	autoscalerMax        = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_spec_max_replicas", "Most replicas that it may ask for.", "namespace", "horizontalpodautoscaler")
	autoscalerCurrent    = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_status_current_replicas", "Replicas when it last looked.", "namespace", "horizontalpodautoscaler")
	autoscalerDesired    = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_status_desired_replicas", "Replicas that it asked for last.", "namespace", "horizontalpodautoscaler")
	autoscalerCondition  = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_status_condition", "Its conditions: 1 for the status that each has.", "namespace", "horizontalpodautoscaler", "condition", "status")
	autoscalerTarget     = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_spec_target_metric", "Value that it aims at, by metric; utilization is in percent.", "namespace", "horizontalpodautoscaler", "metric_name", "metric_target_type")
	autoscalerMeasured   = autoscalerFamilies.gauge("kube_horizontalpodautoscaler_status_target_metric", "Value that it measured last, by metric; utilization is in percent.", "namespace", "horizontalpodautoscaler", "metric_name", "metric_target_type")
)

func (s *sink) autoscaler(a *autoscalingv2.HorizontalPodAutoscaler) {
	labels := []string{a.Namespace, a.Name}
	target := a.Spec.ScaleTargetRef
	s.tell(autoscalerInfo, 1, a.Namespace, a.Name, target.APIVersion, target.Kind, target.Name)
	s.tell(autoscalerGeneration, float64(a.Generation), labels...)
	s.given(autoscalerMin, a.Spec.MinReplicas, labels...)
	s.tell(autoscalerMax, float64(a.Spec.MaxReplicas), labels...)
	s.tell(autoscalerCurrent, float64(a.Status.CurrentReplicas), labels...)
	s.tell(autoscalerDesired, float64(a.Status.DesiredReplicas), labels...)
	for _, c := range a.Status.Conditions {
		s.oneOf(autoscalerCondition, strings.ToLower(string(c.Status)), statuses, a.Namespace, a.Name, string(c.Type))
	}
	// Two metrics may have one name, as those of two containers have: the last one counts,
	// since Prometheus takes no series twice.
	wanted, measured := map[[2]string]float64{}, map[[2]string]float64{}
	for _, m := range a.Spec.Metrics {
		if name, t := metricOf(m); t != nil {
			values(wanted, name, t.Value, t.AverageValue, t.AverageUtilization)
		}
	}
	for _, m := range a.Status.CurrentMetrics {
		if name, v := measuredOf(m); v != nil {
			values(measured, name, v.Value, v.AverageValue, v.AverageUtilization)
		}
	}
	for f, all := range map[*family]map[[2]string]float64{autoscalerTarget: wanted, autoscalerMeasured: measured} {
		for key, value := range all {
			s.tell(f, value, a.Namespace, a.Name, key[0], key[1])
		}
	}
}

func metricOf(m autoscalingv2.MetricSpec) (string, *autoscalingv2.MetricTarget) {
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

func measuredOf(m autoscalingv2.MetricStatus) (string, *autoscalingv2.MetricValueStatus) {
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

// values notes those of one metric that are given, by its name and the type of the value.
func values(to map[[2]string]float64, name string, value, average *resource.Quantity, percent *int32) {
	if value != nil {
		to[[2]string{name, "value"}] = number(*value)
	}
	if average != nil {
		to[[2]string{name, "average"}] = number(*average)
	}
	if percent != nil {
		to[[2]string{name, "utilization"}] = float64(*percent)
	}
}
