package autoscaling

import (
	"fmt"
	"math"
	"strconv"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/apimachinery/pkg/api/resource"
)

// Targets returns each metric's current and target value, such as "cpu: 34%/50%".
func Targets(a *autoscalingv2.HorizontalPodAutoscaler) []string {
	return metricTexts(a, func(f metricValues) string { return f.text((*resource.Quantity).String, "%s/%s") })
}

// DescribeTargets is like [Targets] but formats for prose: "cpu: 34% per Pod (target 50%)".
func DescribeTargets(a *autoscalingv2.HorizontalPodAutoscaler) []string {
	return metricTexts(a, metricValues.describe)
}

// DescribeCount formats the current and target value of a count metric.
func DescribeCount(current *autoscalingv2.MetricValueStatus, target *autoscalingv2.MetricTarget) string {
	return metricValues{current: current, target: target, isCount: true}.describe()
}

// PerPod formats a per-Pod value and its target.
const PerPod = "%s per Pod (target %s)"

func metricTexts(a *autoscalingv2.HorizontalPodAutoscaler, format func(metricValues) string) []string {
	var out []string
	for i := range a.Spec.Metrics {
		m := &a.Spec.Metrics[i]
		var current *autoscalingv2.MetricValueStatus
		var status *autoscalingv2.MetricStatus
		if i < len(a.Status.CurrentMetrics) && a.Status.CurrentMetrics[i].Type == m.Type {
			status = &a.Status.CurrentMetrics[i]
		}
		switch {
		case m.Resource != nil:
			if status != nil && status.Resource != nil {
				current = &status.Resource.Current
			}
			out = append(out, fmt.Sprintf("%s: %s", m.Resource.Name, format(metricValues{current, &m.Resource.Target, false})))
		case m.ContainerResource != nil:
			if status != nil && status.ContainerResource != nil {
				current = &status.ContainerResource.Current
			}
			out = append(out, fmt.Sprintf("%s of %s: %s", m.ContainerResource.Name, m.ContainerResource.Container, format(metricValues{current, &m.ContainerResource.Target, false})))
		case m.Object != nil:
			if status != nil && status.Object != nil {
				current = &status.Object.Current
			}
			out = append(out, fmt.Sprintf("%s: %s", ObjectMetric(m.Object), format(metricValues{current, &m.Object.Target, true})))
		case m.Pods != nil:
			if status != nil && status.Pods != nil {
				current = &status.Pods.Current
			}
			out = append(out, fmt.Sprintf("%s: %s", m.Pods.Metric.Name, format(metricValues{current, &m.Pods.Target, true})))
		case m.External != nil:
			if status != nil && status.External != nil {
				current = &status.External.Current
			}
			out = append(out, fmt.Sprintf("%s: %s", m.External.Metric.Name, format(metricValues{current, &m.External.Target, true})))
		}
	}
	return out
}

// metricValues holds a metric's target and its current value, which is nil if unknown.
type metricValues struct {
	current *autoscalingv2.MetricValueStatus
	target  *autoscalingv2.MetricTarget
	isCount bool // a plain number rather than a resource quantity
}

func (f metricValues) describe() string {
	amount := (*resource.Quantity).String
	format := PerPod
	if f.isCount {
		amount = decimal
	}
	if f.target.Type == autoscalingv2.ValueMetricType {
		format = "%s in total (target %s)"
	}
	return f.text(amount, format)
}

// decimal formats q as 9.9 rather than Kubernetes' 9900m.
func decimal(q *resource.Quantity) string {
	return strconv.FormatFloat(math.Round(1000*q.AsApproximateFloat64())/1000, 'f', -1, 64)
}

func (f metricValues) text(amount func(*resource.Quantity) string, format string) string {
	current := f.current
	target := f.target
	got, want := "<unknown>", ""
	if target.AverageUtilization != nil {
		if current != nil && current.AverageUtilization != nil {
			got = fmt.Sprintf("%d%%", *current.AverageUtilization)
		}
		want = fmt.Sprintf("%d%%", *target.AverageUtilization)
	} else if target.AverageValue != nil {
		if current != nil && current.AverageValue != nil {
			got = amount(current.AverageValue)
		}
		want = amount(target.AverageValue)
	} else if target.Value != nil {
		if current != nil && current.Value != nil {
			got = amount(current.Value)
		}
		want = amount(target.Value)
	}
	return fmt.Sprintf(format, got, want)
}
