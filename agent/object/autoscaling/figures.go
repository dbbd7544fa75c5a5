package autoscaling

import (
	"fmt"
	"math"
	"strconv"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/apimachinery/pkg/api/resource"
)

// Targets tells of each metric what it shows and what it should: "cpu: 34%/50%".
func Targets(a *autoscalingv2.HorizontalPodAutoscaler) []string {
	return metricTexts(a, func(f figures) string { return f.text((*resource.Quantity).String, "%s/%s") })
}

// TargetsInWords is [Targets] for sentences: "cpu: 34% per Pod (target 50%)".
func TargetsInWords(a *autoscalingv2.HorizontalPodAutoscaler) []string {
	return metricTexts(a, figures.words)
}

// CountInWords says what a metric that counts something shows, and what it should.
func CountInWords(now *autoscalingv2.MetricValueStatus, target *autoscalingv2.MetricTarget) string {
	return figures{now: now, target: target, counts: true}.words()
}

// PerPod is the format of what a Pod carries, and what it should.
const PerPod = "%s per Pod (target %s)"

func metricTexts(a *autoscalingv2.HorizontalPodAutoscaler, tell func(figures) string) []string {
	var out []string
	for i := range a.Spec.Metrics {
		m := &a.Spec.Metrics[i]
		var now *autoscalingv2.MetricValueStatus
		var have *autoscalingv2.MetricStatus
		if i < len(a.Status.CurrentMetrics) && a.Status.CurrentMetrics[i].Type == m.Type {
			have = &a.Status.CurrentMetrics[i]
		}
		switch {
		case m.Resource != nil:
			if have != nil && have.Resource != nil {
				now = &have.Resource.Current
			}
			out = append(out, fmt.Sprintf("%s: %s", m.Resource.Name, tell(figures{now, &m.Resource.Target, false})))
		case m.ContainerResource != nil:
			if have != nil && have.ContainerResource != nil {
				now = &have.ContainerResource.Current
			}
			out = append(out, fmt.Sprintf("%s of %s: %s", m.ContainerResource.Name, m.ContainerResource.Container, tell(figures{now, &m.ContainerResource.Target, false})))
		case m.Object != nil:
			if have != nil && have.Object != nil {
				now = &have.Object.Current
			}
			out = append(out, fmt.Sprintf("%s: %s", ObjectMetric(m.Object), tell(figures{now, &m.Object.Target, true})))
		case m.Pods != nil:
			out = append(out, fmt.Sprintf("%s: %s", m.Pods.Metric.Name, tell(figures{nil, &m.Pods.Target, true})))
		case m.External != nil:
			out = append(out, fmt.Sprintf("%s: %s", m.External.Metric.Name, tell(figures{nil, &m.External.Target, true})))
		}
	}
	return out
}

// figures are what a metric shows, nil if that is not known, and what it should.
type figures struct {
	now    *autoscalingv2.MetricValueStatus
	target *autoscalingv2.MetricTarget
	counts bool // it is a plain number, and no amount of a resource
}

func (f figures) words() string {
	amount, format := (*resource.Quantity).String, PerPod
	if f.counts {
		amount = decimal
	}
	if f.target.Type == autoscalingv2.ValueMetricType {
		format = "%s in all (target %s)"
	}
	return f.text(amount, format)
}

// decimal writes 9.9 where Kubernetes writes 9900m.
func decimal(q *resource.Quantity) string {
	return strconv.FormatFloat(math.Round(1000*q.AsApproximateFloat64())/1000, 'f', -1, 64)
}

func (f figures) text(amount func(*resource.Quantity) string, format string) string {
	now, target := f.now, f.target
	have, want := "<unknown>", ""
	if target.AverageUtilization != nil {
		if now != nil && now.AverageUtilization != nil {
			have = fmt.Sprintf("%d%%", *now.AverageUtilization)
		}
		want = fmt.Sprintf("%d%%", *target.AverageUtilization)
	} else if target.AverageValue != nil {
		if now != nil && now.AverageValue != nil {
			have = amount(now.AverageValue)
		}
		want = amount(target.AverageValue)
	} else if target.Value != nil {
		if now != nil && now.Value != nil {
			have = amount(now.Value)
		}
		want = amount(target.Value)
	}
	return fmt.Sprintf(format, have, want)
}
