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

// A running is a container with what it requests, is limited to and uses of one resource.
type running struct {
	name, request, limit string
	usage
}

// readyPod has been ready for an hour.
func readyPod(of corev1.ResourceName, containers []running) pod {
	list := func(amount string) corev1.ResourceList {
		if amount == "" {
			return nil
		}
		return corev1.ResourceList{of: resource.MustParse(amount)}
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

func each(amount string) autoscalingv2.MetricTarget {
	q := resource.MustParse(amount)
	return autoscalingv2.MetricTarget{Type: autoscalingv2.AverageValueMetricType, AverageValue: &q}
}

func TestWhatTwoPodsUseIsReadAsALoad(t *testing.T) {
	const cpu, memory, mi = corev1.ResourceCPU, corev1.ResourceMemory, 1 << 20
	for name, tt := range map[string]struct {
		target     resourceTarget
		containers []running
		load       float64
		shows, err string
	}{
		"a share of the request": {
			target: resourceTarget{cpu, "", percent(50)}, containers: []running{{"main", "100m", "1", usage{cpu: 0.1}}},
			load: 4, shows: "100% per Pod (target 50%)",
		},
		"without a request, of the limit": {
			target: resourceTarget{cpu, "", percent(50)}, containers: []running{{"main", "", "400m", usage{cpu: 0.1}}},
			load: 1, shows: "25% per Pod (target 50%)",
		},
		"with neither, of one core": {
			target: resourceTarget{cpu, "", percent(50)}, containers: []running{{"main", "", "", usage{cpu: 0.1}}},
			load: 0.4, shows: "10% per Pod (target 50%)",
		},
		"what its limit holds back counts for more": {
			target: resourceTarget{cpu, "", percent(50)}, containers: []running{{"main", "", "200m", usage{cpu: 0.2, throttled: 0.75}}},
			load: 7, shows: "100% per Pod (target 50%), held back by its limit 75% of the time",
		},
		"but not for bursts below the target": {
			target: resourceTarget{cpu, "", percent(50)}, containers: []running{{"main", "", "200m", usage{cpu: 0.05, throttled: 0.5}}},
			load: 1, shows: "25% per Pod (target 50%), held back by its limit 50% of the time",
		},
		"a target beyond the limit is nine tenths of that": {
			target: resourceTarget{cpu, "", percent(300)}, containers: []running{{"main", "100m", "200m", usage{cpu: 0.18}}},
			load: 2, shows: "180% per Pod (target 300%)",
		},
		"containers add up": {
			target: resourceTarget{cpu, "", percent(50)}, containers: []running{{"main", "100m", "", usage{cpu: 0.3}}, {"proxy", "300m", "", usage{cpu: 0.1}}},
			load: 4, shows: "100% per Pod (target 50%)",
		},
		"a sidecar without a request is left out": {
			target: resourceTarget{cpu, "", percent(50)}, containers: []running{{"proxy", "", "", usage{cpu: 1}}, {"main", "100m", "", usage{cpu: 0.1}}},
			load: 4, shows: "100% per Pod (target 50%)",
		},
		"but not of an average": {
			target: resourceTarget{cpu, "", each("200m")}, containers: []running{{"proxy", "", "", usage{cpu: 0.2}}, {"main", "100m", "", usage{cpu: 0.1}}},
			load: 3, shows: "300m per Pod (target 200m)",
		},
		"one container alone": {
			target: resourceTarget{cpu, "main", percent(50)}, containers: []running{{"main", "100m", "", usage{cpu: 0.3}}, {"proxy", "300m", "", usage{cpu: 0.1}}},
			load: 12, shows: "300% per Pod (target 50%)",
		},
		"a share of memory": {
			target: resourceTarget{memory, "", percent(80)}, containers: []running{{"main", "100Mi", "", usage{cpu: 1, memory: 120 * mi}}},
			load: 3, shows: "120% per Pod (target 80%)",
		},
		"an average of memory": {
			target: resourceTarget{memory, "", each("100Mi")}, containers: []running{{"main", "", "", usage{memory: 250 * mi}}},
			load: 5, shows: "250Mi per Pod (target 100Mi)",
		},
		"memory is no share of nothing": {
			target: resourceTarget{memory, "", percent(80)}, containers: []running{{"main", "", "", usage{memory: mi}}},
			err: "requests no memory",
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := readyPod(tt.target.resource, tt.containers)
			got, _ := tt.target.read([]pod{p, p}, 2)
			if (got.Err != nil) != (tt.err != "") || got.Err != nil && !strings.Contains(got.Err.Error(), tt.err) {
				t.Fatalf("error %v, want %q", got.Err, tt.err)
			}
			if math.Abs(got.Load-tt.load) > 1e-6 || got.Shows != tt.shows || got.Missing != 0 {
				t.Errorf("got %+v, want a load of %g that shows %q", got, tt.load, tt.shows)
			}
		})
	}
}

func TestUsageIsWhatLiesBetweenTwoSamples(t *testing.T) {
	a := sample{&skeinv1.ContainerSample{CpuNs: 5e9, Periods: 100, Throttled: 90, UnreclaimedBytes: 1}, start}
	b := sample{&skeinv1.ContainerSample{CpuNs: 6e9, Periods: 120, Throttled: 95, UnreclaimedBytes: 7}, start.Add(2 * time.Second)}
	if got, want := usedBetween(a, b), (usage{from: a.at, to: b.at, cpu: 0.5, throttled: 0.25, memory: 7}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
}
