package autoscaling

import (
	"testing"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestMetricFormatsInProseAndTables(t *testing.T) {
	current := new(resource.MustParse("9900m"))
	want := new(resource.MustParse("5"))
	for text, target := range map[string]autoscalingv2.MetricTarget{
		"9.9 per Pod (target 5)":  {Type: autoscalingv2.AverageValueMetricType, AverageValue: want},
		"9.9 in total (target 5)": {Type: autoscalingv2.ValueMetricType, Value: want},
	} {
		source := &autoscalingv2.ObjectMetricSource{Target: target}
		source.Metric.Name = OpenConnections
		source.DescribedObject.Kind = "Service"
		source.DescribedObject.Name = "web"
		a := &autoscalingv2.HorizontalPodAutoscaler{}
		a.Spec.Metrics = []autoscalingv2.MetricSpec{{Object: source}}
		a.Status.CurrentMetrics = []autoscalingv2.MetricStatus{{Object: &autoscalingv2.ObjectMetricStatus{Current: autoscalingv2.MetricValueStatus{Value: current, AverageValue: current}}}}
		const name = "open_connections of service/web: "
		if got := DescribeTargets(a)[0]; got != name+text {
			t.Errorf("got %q, want %q", got, name+text)
		}
		if got := Targets(a)[0]; got != name+"9900m/5" {
			t.Errorf("column = %q, want kubectl's format", got)
		}
	}
}
