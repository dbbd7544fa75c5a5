package autoscale

import (
	"math"
	"strings"
	"testing"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader/cache"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A testContainer has a request, a limit and a usage for one resource.
type testContainer struct {
	name, request, limit string
	usage
}

// readyPod returns a Pod that has been ready for an hour.
func readyPod(name corev1.ResourceName, containers []testContainer) pod {
	list := func(amount string) corev1.ResourceList {
		if amount == "" {
			return nil
		}
		return corev1.ResourceList{name: resource.MustParse(amount)}
	}
	var spec corev1.PodSpec
	used := map[string]usage{}
	for _, c := range containers {
		spec.Containers = append(spec.Containers, corev1.Container{Name: c.name, Resources: corev1.ResourceRequirements{Requests: list(c.request), Limits: list(c.limit)}})
		c.from = start.Add(time.Hour)
		used[c.name] = c.usage
	}
	return pod{&cache.Pod{Since: start, Probed: true}, containersOf(&spec), used}
}

func percent(n int32) autoscalingv2.MetricTarget {
	return autoscalingv2.MetricTarget{Type: autoscalingv2.UtilizationMetricType, AverageUtilization: &n}
}

func averageValue(amount string) autoscalingv2.MetricTarget {
	q := resource.MustParse(amount)
	return autoscalingv2.MetricTarget{Type: autoscalingv2.AverageValueMetricType, AverageValue: &q}
}

func TestResourceTargetRead(t *testing.T) {
	const cpu, memory, mi = corev1.ResourceCPU, corev1.ResourceMemory, 1 << 20
	for name, tt := range map[string]struct {
		target       resourceTarget
		containers   []testContainer
		load         float64
		summary, err string
	}{
		"utilization of the request": {
			target: resourceTarget{cpu, "", percent(50)}, containers: []testContainer{{"main", "100m", "1", usage{cpu: 0.1}}},
			load: 4, summary: "100% per Pod (target 50%)",
		},
		"utilization of the limit without a request": {
			target: resourceTarget{cpu, "", percent(50)}, containers: []testContainer{{"main", "", "400m", usage{cpu: 0.1}}},
			load: 1, summary: "25% per Pod (target 50%)",
		},
		"utilization of one core without either": {
			target: resourceTarget{cpu, "", percent(50)}, containers: []testContainer{{"main", "", "", usage{cpu: 0.1}}},
			load: 0.4, summary: "10% per Pod (target 50%)",
		},
		"throttling increases the load": {
			target: resourceTarget{cpu, "", percent(50)}, containers: []testContainer{{"main", "", "200m", usage{cpu: 0.2, throttled: 0.75}}},
			load: 7, summary: "100% per Pod (target 50%), throttled 75% of the time",
		},
		"throttling below the target is ignored": {
			target: resourceTarget{cpu, "", percent(50)}, containers: []testContainer{{"main", "", "200m", usage{cpu: 0.05, throttled: 0.5}}},
			load: 1, summary: "25% per Pod (target 50%), throttled 50% of the time",
		},
		"target is capped at nine tenths of the limit": {
			target: resourceTarget{cpu, "", percent(300)}, containers: []testContainer{{"main", "100m", "200m", usage{cpu: 0.18}}},
			load: 2, summary: "180% per Pod (target 300%)",
		},
		"containers are summed": {
			target: resourceTarget{cpu, "", percent(50)}, containers: []testContainer{{"main", "100m", "", usage{cpu: 0.3}}, {"proxy", "300m", "", usage{cpu: 0.1}}},
			load: 4, summary: "100% per Pod (target 50%)",
		},
		"utilization excludes a sidecar without a request": {
			target: resourceTarget{cpu, "", percent(50)}, containers: []testContainer{{"proxy", "", "", usage{cpu: 1}}, {"main", "100m", "", usage{cpu: 0.1}}},
			load: 4, summary: "100% per Pod (target 50%)",
		},
		"average includes a sidecar without a request": {
			target: resourceTarget{cpu, "", averageValue("200m")}, containers: []testContainer{{"proxy", "", "", usage{cpu: 0.2}}, {"main", "100m", "", usage{cpu: 0.1}}},
			load: 3, summary: "300m per Pod (target 200m)",
		},
		"single container": {
			target: resourceTarget{cpu, "main", percent(50)}, containers: []testContainer{{"main", "100m", "", usage{cpu: 0.3}}, {"proxy", "300m", "", usage{cpu: 0.1}}},
			load: 12, summary: "300% per Pod (target 50%)",
		},
		"memory utilization": {
			target: resourceTarget{memory, "", percent(80)}, containers: []testContainer{{"main", "100Mi", "", usage{cpu: 1, memory: 120 * mi}}},
			load: 3, summary: "120% per Pod (target 80%)",
		},
		"memory average": {
			target: resourceTarget{memory, "", averageValue("100Mi")}, containers: []testContainer{{"main", "", "", usage{memory: 250 * mi}}},
			load: 5, summary: "250Mi per Pod (target 100Mi)",
		},
		"memory utilization needs a request": {
			target: resourceTarget{memory, "", percent(80)}, containers: []testContainer{{"main", "", "", usage{memory: mi}}},
			err: "has no memory request",
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := readyPod(tt.target.resource, tt.containers)
			got, _ := tt.target.read([]pod{p, p}, 2)
			if (got.Err != nil) != (tt.err != "") || got.Err != nil && !strings.Contains(got.Err.Error(), tt.err) {
				t.Fatalf("error %v, want %q", got.Err, tt.err)
			}
			if math.Abs(got.Load-tt.load) > 1e-6 || got.Summary != tt.summary || got.Missing != 0 {
				t.Errorf("got %+v, want load %g and summary %q", got, tt.load, tt.summary)
			}
		})
	}
}

func TestUsedBetween(t *testing.T) {
	a := sample{&skeinv1.ContainerSample{CpuNs: 5e9, Periods: 100, Throttled: 90, UnreclaimedBytes: 1}, start}
	b := sample{&skeinv1.ContainerSample{CpuNs: 6e9, Periods: 120, Throttled: 95, UnreclaimedBytes: 7}, start.Add(2 * time.Second)}
	if got, want := usedBetween(a, b), (usage{from: a.at, to: b.at, cpu: 0.5, throttled: 0.25, memory: 7}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
