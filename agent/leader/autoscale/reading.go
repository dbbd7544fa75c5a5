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

// startTime is how long the figures of a Pod without a readiness probe are not trusted:
// it is ready as soon as it runs, and what it uses then may be what its start takes.
const startTime = 30 * time.Second

// attainable is the share of its CPU limit that a container can use steadily. A target
// above it would never be exceeded.
const attainable = 0.9

// A container is what a Pod's own spec grants one of its containers.
type container struct {
	name    string
	granted map[corev1.ResourceName]float64 // what a utilisation is a share of; 0: nothing
	limit   corev1.ResourceList
}

func containersOf(spec *corev1.PodSpec) []container {
	var out []container
	for _, c := range podspec.Running(spec) {
		one := container{c.Name, map[corev1.ResourceName]float64{}, c.Resources.Limits}
		for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
			one.granted[name] = autoscaling.Granted(c, name)
		}
		out = append(out, one)
	}
	return out
}

// A pod is one that counts: it is ready, and its target owns it.
type pod struct {
	*cache.Pod
	containers []container
	usage      map[string]usage // by container
}

// A resourceTarget is what a metric of the types Resource and ContainerResource wants.
type resourceTarget struct {
	resource  corev1.ResourceName
	container string // empty: all of them
	target    autoscalingv2.MetricTarget
}

func (t resourceTarget) String() string {
	if t.container != "" {
		return fmt.Sprintf("%s of container %s", t.resource, t.container)
	}
	return string(t.resource)
}

// resourceTargetOf returns what a metric wants of the use of containers; ok is false of
// other metrics.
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
	errNoneCounts  = fmt.Errorf("a Pod without a readiness probe is not counted until it has been ready for %s", startTime)
	errUnknown     = errors.New("no Pod tells what it uses")
	errNoContainer = errors.New("its Pods have no such container")
)

// A share is what one Pod adds to a reading.
type share struct {
	used, wanted float64 // cores or bytes, and how many of them the target grants
	granted      float64 // what a utilisation is a share of
	throttled    float64
	from         time.Time
}

// shareOf returns what a Pod uses of a resource; ok is false while that is not known.
func (t resourceTarget) shareOf(p pod) (s share, ok bool, err error) {
	var limit float64
	limited, found := true, false
	counts := func(container) bool { return true }
	if t.target.Type == autoscalingv2.UtilizationMetricType {
		for _, c := range p.containers {
			if (t.container == "" || t.container == c.name) && c.granted[t.resource] > 0 {
				// Of a container with neither request nor limit nobody can say what share it uses.
				counts = func(c container) bool { return c.granted[t.resource] > 0 }
			}
		}
	}
	ok = true
	for _, c := range p.containers {
		if t.container != "" && t.container != c.name || !counts(c) {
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
		s.granted += c.granted[t.resource]
		s.throttled = max(s.throttled, u.throttled)
		if u.from.After(s.from) {
			s.from = u.from
		}
		most := c.limit[t.resource]
		limit += most.AsApproximateFloat64()
		limited = limited && !most.IsZero()
	}
	switch {
	case !found:
		return s, false, errNoContainer
	case t.target.Type == autoscalingv2.AverageValueMetricType:
		s.wanted = t.target.AverageValue.AsApproximateFloat64()
	default:
		if s.granted == 0 && t.resource == corev1.ResourceMemory {
			return s, false, fmt.Errorf("pod %s requests no memory, so that there is nothing to use a share of", p.Key.Name)
		}
		if s.granted == 0 {
			s.granted = 1
		}
		s.wanted = s.granted * float64(*t.target.AverageUtilization) / 100
	}
	if t.resource == corev1.ResourceCPU && limited {
		s.wanted = min(s.wanted, limit*attainable)
	}
	return s, ok, nil
}

// load counts a share in Pods. A container that is held back by its limit wants more than
// it uses.
func (s share) load() float64 {
	load := s.used / s.wanted
	if load >= 1 {
		load *= 1 + s.throttled
	}
	return load
}

// read adds up what the ready Pods of a target carry. A Pod counts once all that its
// figures tell of lies after it became ready.
func (t resourceTarget) read(pods []pod, replicas int32) (Reading, autoscalingv2.MetricValueStatus) {
	r := Reading{Metric: t.String()}
	var (
		value         autoscalingv2.MetricValueStatus
		used, granted float64
		throttled     float64 // the highest share
		counted       int
		starting      []share
	)
	for _, p := range pods {
		s, ok, err := t.shareOf(p)
		switch {
		case err != nil:
			r.Err = err
			return r, value
		case !ok || s.from.Before(p.Since):
			r.Missing++
			continue
		case !p.Probed && s.from.Before(p.Since.Add(startTime)):
			starting = append(starting, s)
			continue
		}
		r.Load += s.load()
		throttled = max(throttled, s.throttled)
		used, granted, counted = used+s.used, granted+s.granted, counted+1
	}
	switch {
	case len(pods) == 0:
		r.Err = errNoneReady
	case counted == 0 && (len(starting) > 0 || allStarting(pods)):
		r.Err = errNoneCounts
	case counted == 0:
		r.Err = errUnknown
	}
	if r.Err != nil {
		return r, value
	}
	// Those that may still be starting count for no more than the others carry.
	for average := r.Load / float64(counted); len(starting) > 0; starting = starting[1:] {
		r.Load += min(starting[0].load(), average)
		used, granted, counted = used+starting[0].used, granted+starting[0].granted, counted+1
	}
	r.Most, r.Over = r.Load, counted
	if surplus := float64(len(pods)) / float64(max(replicas, 1)); surplus > 1 {
		r.Load /= surplus
	}
	r.Shows = t.text(used/float64(counted), granted/float64(counted), throttled)
	value.AverageValue = quantity(t.resource, used/float64(counted))
	if t.target.Type == autoscalingv2.UtilizationMetricType {
		percent := int32(min(math.Round(100*used/granted), math.MaxInt32))
		value.AverageUtilization = &percent
	}
	return r, value
}

// allStarting tells whether no Pod would count yet, even if its figures were known.
func allStarting(pods []pod) bool {
	return !slices.ContainsFunc(pods, func(p pod) bool { return p.Probed || time.Since(p.Since) >= startTime })
}

// text says what a Pod uses on average, and what it should.
func (t resourceTarget) text(used, granted, throttled float64) string {
	text := fmt.Sprintf(autoscaling.PerPod, quantity(t.resource, used), t.target.AverageValue)
	if t.target.AverageUtilization != nil {
		text = fmt.Sprintf(autoscaling.PerPod, fmt.Sprintf("%.0f%%", 100*used/granted), fmt.Sprintf("%d%%", *t.target.AverageUtilization))
	}
	if throttled >= figuresMoved {
		text += fmt.Sprintf(", held back by its limit %.0f%% of the time", 100*throttled)
	}
	return text
}

// quantity writes cores in thousandths, and bytes in Mi.
func quantity(name corev1.ResourceName, v float64) *resource.Quantity {
	if name == corev1.ResourceMemory {
		return resource.NewQuantity(int64(math.Round(v/(1<<20)))<<20, resource.BinarySI)
	}
	return resource.NewMilliQuantity(int64(math.Round(1000*v)), resource.DecimalSI)
}
