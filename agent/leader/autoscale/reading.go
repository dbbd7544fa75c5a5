package autoscale

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/object/autoscaling"
	"github.com/skein-dev/skein/agent/object/podspec"
)

// warmupPeriod is how long the usage of a Pod without a readiness probe is considered unreliable.
// Such a Pod is ready as soon as it runs, so its early usage may reflect startup work instead of
// load.
const warmupPeriod = 30 * time.Second

// sustainableCPUFraction is the fraction of its CPU limit that a container can use steadily.
// Targets are capped at this fraction, because usage would never exceed a higher one.
const sustainableCPUFraction = 0.9

// A container holds the resources of one container, taken from the Pod's own spec.
type container struct {
	name            string
	utilizationBase map[corev1.ResourceName]float64 // basis for utilization; 0 if there is none
	limit           corev1.ResourceList
}

func containersOf(spec *corev1.PodSpec) []container {
	var out []container
	for _, c := range podspec.Running(spec) {
		entry := container{c.Name, map[corev1.ResourceName]float64{}, c.Resources.Limits}
		for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
			entry.utilizationBase[name] = autoscaling.UtilizationBase(c, name)
		}
		out = append(out, entry)
	}
	return out
}

// A pod is a ready Pod owned by the target.
type pod struct {
	*cache.Pod
	containers []container
	usage      map[string]usage // by container
}

// A resourceTarget is the target of a Resource or ContainerResource metric.
type resourceTarget struct {
	resource  corev1.ResourceName
	container string // empty for all containers
	target    autoscalingv2.MetricTarget
}

func (t resourceTarget) String() string {
	if t.container != "" {
		return fmt.Sprintf("%s of container %s", t.resource, t.container)
	}
	return string(t.resource)
}

// resourceTargetOf returns the target of a resource metric. ok is false for other metric types.
func resourceTargetOf(m *autoscalingv2.MetricSpec) (t resourceTarget, ok bool) {
	switch {
	case m.Resource != nil:
		return resourceTarget{m.Resource.Name, "", m.Resource.Target}, true
	case m.ContainerResource != nil:
		return resourceTarget{m.ContainerResource.Name, m.ContainerResource.Container, m.ContainerResource.Target}, true
	}
	return t, false
}

var (
	errNoneReady   = errors.New("no Pod is ready")
	errWarmingUp   = fmt.Errorf("a Pod without a readiness probe is not counted until it has been ready for %s", warmupPeriod)
	errNoUsage     = errors.New("no Pod has reported its usage")
	errNoContainer = errors.New("the target's Pods have no such container")
)

// A share is one Pod's contribution to a reading.
type share struct {
	used, target    float64 // actual and target usage, in cores or bytes
	utilizationBase float64 // basis for utilization
	throttled       float64
	from            time.Time
}

// podShare returns a Pod's usage of the resource. ok is false if the usage is not known yet.
func (t resourceTarget) podShare(p pod) (s share, ok bool, err error) {
	var limit float64
	limited := true
	found := false
	include := func(container) bool { return true }
	if t.target.Type == autoscalingv2.UtilizationMetricType {
		for _, c := range p.containers {
			if (t.container == "" || t.container == c.name) && c.utilizationBase[t.resource] > 0 {
				// Utilization is undefined for a container with neither a request nor a limit.
				include = func(c container) bool { return c.utilizationBase[t.resource] > 0 }
			}
		}
	}
	ok = true
	for _, c := range p.containers {
		if t.container != "" && t.container != c.name || !include(c) {
			continue
		}
		found = true
		u, known := p.usage[c.name]
		ok = ok && known
		used := u.cpu
		if t.resource == corev1.ResourceMemory {
			used = u.memory
		}
		s.used += used
		s.utilizationBase += c.utilizationBase[t.resource]
		s.throttled = max(s.throttled, u.throttled)
		if u.from.After(s.from) {
			s.from = u.from
		}
		containerLimit := c.limit[t.resource]
		limit += containerLimit.AsApproximateFloat64()
		limited = limited && !containerLimit.IsZero()
	}
	switch {
	case !found:
		return s, false, errNoContainer
	case t.target.Type == autoscalingv2.AverageValueMetricType:
		s.target = t.target.AverageValue.AsApproximateFloat64()
	default:
		if s.utilizationBase == 0 && t.resource == corev1.ResourceMemory {
			return s, false, fmt.Errorf("cannot compute memory utilization: pod %s has no memory request", p.Key.Name)
		}
		if s.utilizationBase == 0 {
			s.utilizationBase = 1
		}
		s.target = s.utilizationBase * float64(*t.target.AverageUtilization) / 100
	}
	if t.resource == corev1.ResourceCPU && limited {
		s.target = min(s.target, limit*sustainableCPUFraction)
	}
	return s, ok, nil
}

// load returns how many Pods this usage would need at the target utilization. It scales up the
// usage of a throttled container, which needs more CPU than it is allowed to use.
func (s share) load() float64 {
	load := s.used / s.target
	if load >= 1 {
		load *= 1 + s.throttled
	}
	return load
}

// read sums the load of the target's ready Pods. A Pod counts only if it was ready for its whole
// sampling window.
func (t resourceTarget) read(pods []pod, replicas int32) (Reading, autoscalingv2.MetricValueStatus) {
	r := Reading{Metric: t.String()}
	var (
		value         autoscalingv2.MetricValueStatus
		used, granted float64
		throttled     float64 // highest throttled fraction
		counted       int
		starting      []share
	)
	for _, p := range pods {
		s, ok, err := t.podShare(p)
		switch {
		case err != nil:
			r.Err = err
			return r, value
		case !ok || s.from.Before(p.Since):
			r.Missing++
			continue
		case !p.Probed && s.from.Before(p.Since.Add(warmupPeriod)):
			starting = append(starting, s)
			continue
		}
		r.Load += s.load()
		throttled = max(throttled, s.throttled)
		used += s.used
		granted += s.utilizationBase
		counted++
	}
	switch {
	case len(pods) == 0:
		r.Err = errNoneReady
	case counted == 0 && (len(starting) > 0 || allStarting(pods)):
		r.Err = errWarmingUp
	case counted == 0:
		r.Err = errNoUsage
	}
	if r.Err != nil {
		return r, value
	}
	// A Pod that may still be starting contributes at most the average load of the other Pods.
	for average := r.Load / float64(counted); len(starting) > 0; starting = starting[1:] {
		r.Load += min(starting[0].load(), average)
		used = used + starting[0].used
		granted = granted + starting[0].utilizationBase
		counted++
	}
	r.MaxLoad = r.Load
	r.PodCount = counted
	if surplus := float64(len(pods)) / float64(max(replicas, 1)); surplus > 1 {
		r.Load /= surplus
	}
	r.Summary = t.text(used/float64(counted), granted/float64(counted), throttled)
	value.AverageValue = quantity(t.resource, used/float64(counted))
	if t.target.Type == autoscalingv2.UtilizationMetricType {
		percent := int32(min(math.Round(100*used/granted), math.MaxInt32))
		value.AverageUtilization = &percent
	}
	return r, value
}

// allStarting reports whether every Pod is still in its warmup period, in which case none would be
// counted even if its usage were known.
func allStarting(pods []pod) bool {
	return !slices.ContainsFunc(pods, func(p pod) bool { return p.Probed || time.Since(p.Since) >= warmupPeriod })
}

// text describes the average usage per Pod and the target.
func (t resourceTarget) text(used, granted, throttled float64) string {
	text := fmt.Sprintf(autoscaling.PerPod, quantity(t.resource, used), t.target.AverageValue)
	if t.target.AverageUtilization != nil {
		text = fmt.Sprintf(autoscaling.PerPod, fmt.Sprintf("%.0f%%", 100*used/granted), fmt.Sprintf("%d%%", *t.target.AverageUtilization))
	}
	if throttled >= minMetricChange {
		text += fmt.Sprintf(", throttled %.0f%% of the time", 100*throttled)
	}
	return text
}

// quantity rounds cores to millicores and bytes to Mi.
func quantity(name corev1.ResourceName, v float64) *resource.Quantity {
	if name == corev1.ResourceMemory {
		return resource.NewQuantity(int64(math.Round(v/(1<<20)))<<20, resource.BinarySI)
	}
	return resource.NewMilliQuantity(int64(math.Round(1000*v)), resource.DecimalSI)
}
