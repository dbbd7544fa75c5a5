package autoscaling

import (
	"testing"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestScaleDownProjection(t *testing.T) {
	utilization := func(percent int32) (autoscalingv2.MetricTarget, autoscalingv2.MetricValueStatus) {
		want := int32(100)
		return autoscalingv2.MetricTarget{AverageUtilization: &want}, autoscalingv2.MetricValueStatus{AverageUtilization: &percent}
	}
	average := func(want, current string) (autoscalingv2.MetricTarget, autoscalingv2.MetricValueStatus) {
		w, n := resource.MustParse(want), resource.MustParse(current)
		return autoscalingv2.MetricTarget{AverageValue: &w}, autoscalingv2.MetricValueStatus{AverageValue: &n}
	}
	for _, test := range []struct {
		want          string
		replicas, min int32
		values        func() (autoscalingv2.MetricTarget, autoscalingv2.MetricValueStatus)
	}{
		{"3 Pods would be at 107%", 4, 1, func() (autoscalingv2.MetricTarget, autoscalingv2.MetricValueStatus) { return utilization(80) }},
		{"", 4, 4, func() (autoscalingv2.MetricTarget, autoscalingv2.MetricValueStatus) { return utilization(80) }},
		{"", 4, 1, func() (autoscalingv2.MetricTarget, autoscalingv2.MetricValueStatus) { return utilization(60) }},
		{"", 4, 1, func() (autoscalingv2.MetricTarget, autoscalingv2.MetricValueStatus) { return utilization(130) }},
		{"1 Pod would be at 240Mi", 2, 1, func() (autoscalingv2.MetricTarget, autoscalingv2.MetricValueStatus) { return average("200Mi", "120Mi") }},
		{"2 Pods would be at 600m", 3, 1, func() (autoscalingv2.MetricTarget, autoscalingv2.MetricValueStatus) { return average("500m", "400m") }},
		{"3 Pods would be at 10.7", 4, 1, func() (autoscalingv2.MetricTarget, autoscalingv2.MetricValueStatus) { return average("10", "8") }},
	} {
		a := &autoscalingv2.HorizontalPodAutoscaler{}
		if got := ScaleDownProjection(a, 0, 0); got != "" {
			t.Errorf("without metrics: got %q, want empty", got)
		}
		target, current := test.values()
		a.Spec.MinReplicas = &test.min
		a.Status.CurrentReplicas = test.replicas
		a.Spec.Metrics = []autoscalingv2.MetricSpec{{Resource: &autoscalingv2.ResourceMetricSource{Name: corev1.ResourceMemory, Target: target}}}
		a.Status.CurrentMetrics = []autoscalingv2.MetricStatus{{Resource: &autoscalingv2.ResourceMetricStatus{Name: corev1.ResourceMemory, Current: current}}}
		if got := ScaleDownProjection(a, 0, test.replicas); got != test.want {
			t.Errorf("%d replicas: got %q, want %q", test.replicas, got, test.want)
		}
		if got := ScaleDownProjection(a, 0, test.replicas-1); got != "" {
			t.Errorf("%d replicas, one not ready: got %q, want empty", test.replicas, got)
		}
	}
}
