package autoscaling

import (
	"strings"
	"testing"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestWarnsAboutTargetInWrongUnit(t *testing.T) {
	for target, want := range map[[2]string]string{
		{"memory", "200m"}: "is 0.2 bytes", {"memory", "200"}: "is 200 bytes", {"cpu", "50Mi"}: "is 52428800 cores",
		{"memory", "1Mi"}: "", {"cpu", "16"}: "", {"cpu", "200m"}: "",
	} {
		a := &autoscalingv2.HorizontalPodAutoscaler{Spec: autoscalingv2.HorizontalPodAutoscalerSpec{Metrics: []autoscalingv2.MetricSpec{{
			Resource: &autoscalingv2.ResourceMetricSource{
				Name: corev1.ResourceName(target[0]), Target: autoscalingv2.MetricTarget{AverageValue: new(resource.MustParse(target[1]))},
			},
		}}}}
		if got := strings.Join(MetricWarnings(a, &corev1.PodSpec{}), "; "); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%v: got %q, want %q", target, got, want)
		}
	}
}
