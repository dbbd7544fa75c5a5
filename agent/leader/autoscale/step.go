package autoscale

import (
	"math"
	"slices"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"

	"github.com/skein-dev/skein/agent/object/autoscaling"
)

// These are the defaults for spec.behavior: scale up once the load has been high for two syncs,
// scale down after a minute of low load, and ignore deviations of up to 10%.
const (
	DefaultTolerance       = 0.1
	DefaultScaleUpSyncs    = 2
	DefaultScaleDownWindow = time.Minute
)

// A Reading is the value of one metric, expressed in Pods: a load of 1 is the target load of one
// Pod. For example, two Pods at 80% with a target of 50% have a load of 3.2.
type Reading struct {
	Metric   string // display name
	Summary  string // current and target values, formatted
	PodCount int    // number of Pods averaged in Summary; 0 if not measured per Pod
	// Load is the known load and MaxLoad is its upper bound. They differ while a rollout has surge
	// Pods.
	Load, MaxLoad float64
	// Missing counts the Pods or nodes whose load is unknown. An unknown load is not treated as
	// zero: an incomplete Reading may add replicas but never removes any.
	Missing        int
	MissingSources string // names the missing sources, unless they are Pods
	Err            error  // set if the metric has no value at all
}

// A Decision is the result of Step. Its reasons are those of the HorizontalPodAutoscaler's
// conditions.
type Decision struct {
	Replicas int32
	Metric   string  // the deciding metric
	Summary  string  // from the deciding metric
	Load     float64 // from the deciding metric
	Active   Reason  // ScalingActive; empty if the count was out of bounds and metrics were ignored
	Able     Reason  // AbleToScale
	Limited  Reason  // ScalingLimited
}

// A Reason is the reason code of a condition.
type Reason string

const (
	ValidMetricFound    Reason = "ValidMetricFound"
	FailedGetMetrics    Reason = "FailedGetMetrics"       // no metric has a value
	AwaitingMetrics     Reason = "AwaitingMetrics"        // no metric has a value because the Pods have just started
	ScalingDisabled     Reason = "ScalingDisabled"        // the workload was scaled to zero
	Asleep              Reason = autoscaling.ReasonAsleep // the workload is at zero replicas until the next request
	ReadyForNewScale    Reason = "ReadyForNewScale"
	ScaleUpStabilized   Reason = "ScaleUpStabilized"
	ScaleDownStabilized Reason = "ScaleDownStabilized"
	MetricsIncomplete   Reason = "MetricsIncomplete" // missing metrics block a scale-down
	DesiredWithinRange  Reason = "DesiredWithinRange"
	TooFewReplicas      Reason = "TooFewReplicas"
	TooManyReplicas     Reason = "TooManyReplicas"
	ScaleUpLimit        Reason = "ScaleUpLimit"
	ScaleDownLimit      Reason = "ScaleDownLimit"
)

// A Scaler holds the history of one autoscaler. The zero value has no history, and removes no
// replicas until a full scale-down window has passed.
type Scaler struct {
	recommended []record // one for each Step that had metrics
	sustained   []record // for each Step, the lowest of the last DefaultScaleUpSyncs recommendations
	scaled      []record // replica deltas applied by this Scaler
	replicas    int32    // result of the last Step
}

type record struct {
	at       time.Time
	replicas int32
}

// Step returns the desired replica count. replicas is the workload's spec.replicas, which excludes
// surge Pods.
func (s *Scaler) Step(now time.Time, spec *autoscalingv2.HorizontalPodAutoscalerSpec, replicas int32, readings []Reading) Decision {
	d := s.step(now, spec, replicas, readings)
	s.replicas = d.Replicas
	return d
}

func (s *Scaler) step(now time.Time, spec *autoscalingv2.HorizontalPodAutoscalerSpec, replicas int32, readings []Reading) Decision {
	if replicas != s.replicas { // scaled externally; keep that count for one scale-down window
		s.sustained = append(s.sustained, record{now, replicas})
	}
	d := Decision{Replicas: replicas, Able: ReadyForNewScale, Limited: DesiredWithinRange}
	if replicas == 0 {
		d.Active = ScalingDisabled
		return d
	}
	minReplicas, maxReplicas := bounds(spec)
	if replicas < minReplicas || replicas > maxReplicas {
		d.Replicas = min(max(replicas, minReplicas), maxReplicas)
		d.Limited = TooFewReplicas
		if replicas > maxReplicas {
			d.Limited = TooManyReplicas
		}
		s.recordChange(now, replicas, d.Replicas)
		return d
	}

	if len(readings) == 0 { // without metrics, the only valid count is 1
		d.Active = ValidMetricFound
		return d
	}

	up, down := behaviorRules(spec.Behavior)
	down.window, _ = s.DownWindow(now, spec)
	desired := d.recommend(replicas, readings, up.tolerance, down.tolerance)
	if d.Active != ValidMetricFound || d.Able == MetricsIncomplete {
		return d
	}
	d.Replicas = s.stabilize(now, replicas, desired, up, down.window)
	clamp := func(n int32) int32 { return min(max(n, minReplicas), maxReplicas) }
	switch stabilized := clamp(d.Replicas); {
	case stabilized < clamp(desired):
		d.Able = ScaleUpStabilized
	case stabilized > clamp(desired):
		d.Able = ScaleDownStabilized
	}
	if limit := s.limit(now, replicas, up, 1); d.Replicas > limit {
		d.Replicas = limit
		d.Limited = ScaleUpLimit
	}
	if limit := s.limit(now, replicas, down, -1); d.Replicas < limit {
		d.Replicas = limit
		d.Limited = ScaleDownLimit
	}
	if d.Replicas >= maxReplicas && desired > maxReplicas {
		d.Replicas = maxReplicas
		d.Limited = TooManyReplicas
	}
	if d.Replicas <= minReplicas && desired < minReplicas {
		d.Replicas = minReplicas
		d.Limited = TooFewReplicas
		if spec.MinReplicas != nil && *spec.MinReplicas == 0 {
			d.Limited = DesiredWithinRange
		}
	}
	s.recordChange(now, replicas, d.Replicas)
	return d
}

// bounds returns the range within which metrics determine the replica count. The minimum is at
// least 1, because scaling to zero is left to package sleep.
func bounds(spec *autoscalingv2.HorizontalPodAutoscalerSpec) (minReplicas, maxReplicas int32) {
	minReplicas = 1
	if spec.MinReplicas != nil {
		minReplicas = max(*spec.MinReplicas, 1)
	}
	return minReplicas, max(minReplicas, spec.MaxReplicas)
}

// recommend returns the highest count that any metric requires, and records that metric in d.
func (d *Decision) recommend(replicas int32, readings []Reading, toleranceUp, toleranceDown float64) int32 {
	var desired int32
	incomplete := false
	d.Active = FailedGetMetrics
	for _, r := range readings {
		if r.Err != nil {
			incomplete = true
			continue
		}
		incomplete = incomplete || r.Missing > 0
		d.Active = ValidMetricFound
		n := replicas
		switch maxLoad := max(r.Load, r.MaxLoad); {
		case r.Load > float64(replicas)*(1+toleranceUp):
			n = max(podsForLoad(r.Load), replicas)
		case maxLoad < float64(replicas)*(1-toleranceDown):
			n = min(podsForLoad(maxLoad), replicas)
		}
		if n > desired || d.Metric == "" {
			desired = n
			d.Metric = r.Metric
			d.Summary = r.Summary
			d.Load = r.Load
		}
	}
	if d.Active == ValidMetricFound && incomplete && desired < replicas {
		d.Able = MetricsIncomplete
		return replicas
	}
	return desired
}

// podsForLoad returns the number of Pods needed for a load, ignoring floating-point error when
// rounding up.
func podsForLoad(load float64) int32 {
	return int32(min(math.Ceil(load-1e-9), math.MaxInt32))
}

// stabilize applies the stabilization window for the direction of the latest recommendation. Of the
// counts recommended within that window, it returns the one closest to the current count. The
// result never moves in the opposite direction. A spike that was too short to add replicas does not
// delay a scale-down either.
func (s *Scaler) stabilize(now time.Time, replicas, desired int32, up rules, down time.Duration) int32 {
	if len(s.recommended) == 0 {
		s.recommended = append(s.recommended, record{now, replicas})
	}
	s.recommended = append(s.recommended, record{now, desired})
	s.sustained = append(s.sustained, record{now, s.minRecommended(now, 0, DefaultScaleUpSyncs)})
	s.prune(now, max(up.window, time.Minute), down)
	if desired >= replicas {
		return max(s.minRecommended(now, up.window, up.syncs), replicas)
	}
	result := desired
	for _, r := range s.sustained {
		if now.Sub(r.at) < down {
			result = max(result, min(r.replicas, replicas))
		}
	}
	return result
}

// DownWindow returns the scale-down stabilization window and whether it was extended. A window set
// in the spec is never extended.
func (s *Scaler) DownWindow(now time.Time, spec *autoscalingv2.HorizontalPodAutoscalerSpec) (window time.Duration, extended bool) {
	_, down := behaviorRules(spec.Behavior)
	if b := spec.Behavior; b != nil && b.ScaleDown != nil && b.ScaleDown.StabilizationWindowSeconds != nil {
		return down.window, false
	}
	n := min(s.prematureScaleDowns(now), maxDoublings)
	return down.window << n, n > 0
}

// maxDoublings caps the scale-down window at eight minutes.
const maxDoublings = 3

// prematureScaleDowns counts recent scale-downs that were soon followed by a scale-up. Each one
// doubles the scale-down window.
func (s *Scaler) prematureScaleDowns(now time.Time) int {
	n := 0
	for i := 1; i < len(s.scaled); i++ {
		removed, added := s.scaled[i-1], s.scaled[i]
		if removed.replicas < 0 && added.replicas > 0 && added.at.Sub(removed.at) < 2*DefaultScaleDownWindow && now.Sub(added.at) < 15*time.Minute {
			n++
		}
	}
	return n
}

// limit returns the highest count that the policies allow if direction is 1, or the lowest if it is
// -1.
func (s *Scaler) limit(now time.Time, replicas int32, r rules, direction int32) int32 {
	if r.disabled {
		return replicas
	}
	if len(r.policies) == 0 {
		return direction * math.MaxInt32
	}
	var limits []int32
	for _, p := range r.policies {
		before := replicas // count at the start of the policy's period
		for _, c := range s.scaled {
			if now.Sub(c.at) < time.Duration(p.PeriodSeconds)*time.Second && c.replicas*direction > 0 {
				before -= c.replicas
			}
		}
		to := float64(before) + float64(direction*p.Value)
		if p.Type == autoscalingv2.PercentScalingPolicy {
			to = float64(before) * (1 + float64(direction*p.Value)/100)
		}
		// Round away from the current count, so that a small percentage of a few replicas still
		// allows a change of one replica.
		if direction > 0 {
			limits = append(limits, max(replicas, int32(min(math.Ceil(to), math.MaxInt32))))
		} else {
			limits = append(limits, min(replicas, int32(max(math.Floor(to), 0))))
		}
	}
	if r.selectMin == (direction > 0) {
		return slices.Min(limits)
	}
	return slices.Max(limits)
}

// recordChange records a change of the replica count, which the scaling policies take into account.
func (s *Scaler) recordChange(now time.Time, from, to int32) {
	if from != to {
		s.scaled = append(s.scaled, record{now, to - from})
	}
}

// maxPolicyPeriod is the maximum periodSeconds of a policy.
const maxPolicyPeriod = 30 * time.Minute

// minRecommended returns the lowest count that was recommended within window, or by the most recent
// steps. syncs is the number of those steps.
func (s *Scaler) minRecommended(now time.Time, window time.Duration, syncs int) int32 {
	lowest := s.recommended[len(s.recommended)-1].replicas
	for i, r := range s.recommended {
		if now.Sub(r.at) < window || i >= len(s.recommended)-syncs {
			lowest = min(lowest, r.replicas)
		}
	}
	return lowest
}

func (s *Scaler) prune(now time.Time, up, down time.Duration) {
	s.recommended = slices.DeleteFunc(s.recommended, func(r record) bool { return now.Sub(r.at) > up })
	s.sustained = slices.DeleteFunc(s.sustained, func(r record) bool { return now.Sub(r.at) > down })
	s.scaled = slices.DeleteFunc(s.scaled, func(r record) bool { return now.Sub(r.at) > maxPolicyPeriod })
}

// rules holds the spec.behavior settings for one direction.
type rules struct {
	window    time.Duration
	syncs     int // number of syncs for which a recommendation must persist, in addition to window
	tolerance float64
	policies  []autoscalingv2.HPAScalingPolicy
	selectMin bool // use the policy that allows the smallest change
	disabled  bool
}

func behaviorRules(b *autoscalingv2.HorizontalPodAutoscalerBehavior) (up, down rules) {
	up = rules{tolerance: DefaultTolerance, syncs: DefaultScaleUpSyncs}
	down = rules{tolerance: DefaultTolerance, window: DefaultScaleDownWindow}
	if b != nil {
		up.apply(b.ScaleUp)
		down.apply(b.ScaleDown)
	}
	return up, down
}

func (r *rules) apply(from *autoscalingv2.HPAScalingRules) {
	if from == nil {
		return
	}
	if from.StabilizationWindowSeconds != nil {
		r.window = time.Duration(*from.StabilizationWindowSeconds) * time.Second
		r.syncs = 1
	}
	if from.Tolerance != nil {
		r.tolerance = from.Tolerance.AsApproximateFloat64()
	}
	r.policies = from.Policies
	if from.SelectPolicy != nil {
		r.selectMin = *from.SelectPolicy == autoscalingv2.MinChangePolicySelect
		r.disabled = *from.SelectPolicy == autoscalingv2.DisabledPolicySelect
	}
}
