package autoscaling

import (
	"fmt"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/object/podspec"
)

// Compare orders the autoscalers of one workload: the first one scales it, and the others
// do nothing.
func Compare(a, b *autoscalingv2.HorizontalPodAutoscaler) int {
	if c := a.CreationTimestamp.Compare(b.CreationTimestamp.Time); c != 0 {
		return c
	}
	return strings.Compare(a.Name, b.Name)
}

// Unmeasured tells which containers a metric leaves out, and what to write instead: of a
// container without a request nobody can say what share of it is used, while others of the
// same Pod have one. It says so as well if a metric finds nothing in the Pods at all.
func Unmeasured(a *autoscalingv2.HorizontalPodAutoscaler, spec *corev1.PodSpec) []string {
	var out []string
	containers := podspec.Running(spec)
	for i := range a.Spec.Metrics {
		m := &a.Spec.Metrics[i]
		if name := unknown(m); name != "" {
			out = append(out, fmt.Sprintf("it does not scale by %s, and never scales down without it: %s; %s", name, noMetrics, useResource))
		}
		if r := m.Resource; r != nil {
			out = append(out, oddUnit(r.Name, r.Target.AverageValue)...)
		}
		if c := m.ContainerResource; c != nil {
			out = append(out, oddUnit(c.Name, c.Target.AverageValue)...)
			names := make([]string, 0, len(containers))
			for _, one := range containers {
				names = append(names, one.Name)
			}
			if !strings.Contains(" "+strings.Join(names, " ")+" ", " "+c.Container+" ") {
				out = append(out, fmt.Sprintf("its Pods have no container %q, but %s: the metric shows nothing", c.Container, strings.Join(names, ", ")))
			}
		}
		if m.Resource == nil || m.Resource.Target.AverageUtilization == nil {
			continue
		}
		var with, without []string
		for _, c := range containers {
			if Granted(c, m.Resource.Name) > 0 {
				with = append(with, c.Name)
			} else {
				without = append(without, c.Name)
			}
		}
		switch {
		case len(without) == 0:
		case len(with) > 0:
			out = append(out, fmt.Sprintf("container %s requests no %s and is left out: give it a request, or write a metric for the container that matters: "+
				"{type: ContainerResource, containerResource: {name: %s, container: %s, target: {type: Utilization, averageUtilization: %d}}}",
				strings.Join(without, ", "), m.Resource.Name, m.Resource.Name, with[0], *m.Resource.Target.AverageUtilization))
		case m.Resource.Name == corev1.ResourceMemory:
			out = append(out, fmt.Sprintf("container %s requests no memory, so that there is nothing to use a share of: give it a request, or write target: {type: AverageValue, averageValue: 200Mi}",
				strings.Join(without, ", ")))
		case m.Resource.Name == corev1.ResourceCPU:
			out = append(out, fmt.Sprintf("container %s requests no cpu, so that %d%% is a share of one whole core: give it a request, such as 100m",
				strings.Join(without, ", "), *m.Resource.Target.AverageUtilization))
		}
	}
	return out
}

// oddUnit tells of a target for one resource in the unit of the other.
func oddUnit(name corev1.ResourceName, target *resource.Quantity) []string {
	switch {
	case target == nil:
	case name == corev1.ResourceMemory && target.CmpInt64(64<<10) < 0:
		return []string{fmt.Sprintf("its memory target %s is %g bytes, which every Pod exceeds: write it as 200Mi", target, target.AsApproximateFloat64())}
	case name == corev1.ResourceCPU && target.CmpInt64(1024) >= 0:
		return []string{fmt.Sprintf("its cpu target %s is %.0f cores, which no Pod reaches: write it as 500m", target, target.AsApproximateFloat64())}
	}
	return nil
}

// Granted is what a utilisation is a share of: what a container requests, or else its limit.
// 0: it has neither.
func Granted(c *corev1.Container, name corev1.ResourceName) float64 {
	if q, ok := c.Resources.Requests[name]; ok && !q.IsZero() {
		return q.AsApproximateFloat64()
	}
	q := c.Resources.Limits[name]
	return q.AsApproximateFloat64()
}
