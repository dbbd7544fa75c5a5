package autoscale

import (
	"math"
	"slices"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
)

// The behaviour where spec.behavior says nothing: up once a load has lasted for two looks,
// down after a minute of calm, and not at all for a tenth more or less.
const (
	DefaultTolerance       = 0.1
	DefaultScaleUpLooks    = 2
	DefaultScaleDownWindow = time.Minute
)

// A Reading is what one metric shows, counted in Pods: a load of 1 is what the
// target wants one Pod to carry. Two Pods at 80 % under a target of 50 % are a
// load of 3.2.
type Reading struct {
	Metric string // as people read it
	Shows  string // in figures
	Over   int    // Pods that Shows is the average of; 0: it is not measured in Pods
	// Load is what is known to be carried, and Most what may be. They differ while a rollout
	// has Pods in surplus.
	Load, Most float64
	// Missing counts Pods or nodes whose part of the load is unknown. What is unknown is not
	// zero: a Reading that misses some may add replicas and never removes any.
	Missing int
	Without string // whose part that is, where it is not Pods'
	Err     error  // why there are no figures at all
}

// A Decision is what Step makes of the readings. Reasons are those of the
// conditions of a HorizontalPodAutoscaler.
type Decision struct {
	Replicas int32
	Metric   string  // that decided
	Shows    string  // of that metric
	Load     float64 // of that metric
	Active   Reason  // ScalingActive; empty where the count was out of bounds and no metric mattered
	Able     Reason  // AbleToScale
	Limited  Reason  // ScalingLimited
}

// A Reason is a code in a condition.
type Reason string

const (
	ValidMetricFound    Reason = "ValidMetricFound"
	FailedGetMetrics    Reason = "FailedGetMetrics" // no metric has figures
	AwaitingMetrics     Reason = "AwaitingMetrics"  // the same, as the Pods have just begun
	ScalingDisabled     Reason = "ScalingDisabled"  // the workload was scaled to zero
	ReadyForNewScale    Reason = "ReadyForNewScale"
	ScaleUpStabilized   Reason = "ScaleUpStabilized"
	ScaleDownStabilized Reason = "ScaleDownStabilized"
	MetricsIncomplete   Reason = "MetricsIncomplete" // fewer would do, but for what is unknown
	DesiredWithinRange  Reason = "DesiredWithinRange"
	TooFewReplicas      Reason = "TooFewReplicas"
	TooManyReplicas     Reason = "TooManyReplicas"
	ScaleUpLimit        Reason = "ScaleUpLimit"
	ScaleDownLimit      Reason = "ScaleDownLimit"
)

// A Scaler remembers what Step needs of the past of one autoscaler. The zero
// value has no past: it removes no replica before a whole window has gone by.
type Scaler struct {
	recommended []record // one for each Step that had figures
	lasting     []record // what had been recommended for DefaultScaleUpLooks by each
	scaled      []record // by how many replicas this Scaler changed the count
	replicas    int32    // that it left
}

type record struct {
	at       time.Time
	replicas int32
}

// Step returns how many replicas there should be. replicas is spec.replicas of
// the workload: what a rollout has in surplus is no part of it.
func (s *Scaler) Step(now time.Time, spec *autoscalingv2.HorizontalPodAutoscalerSpec, replicas int32, readings []Reading) Decision {
	d := s.step(now, spec, replicas, readings)
	s.replicas = d.Replicas
	return d
}

func (s *Scaler) step(now time.Time, spec *autoscalingv2.HorizontalPodAutoscalerSpec, replicas int32, readings []Reading) Decision {
	if replicas != s.replicas { // somebody else has set it, and wants it for now
		s.lasting = append(s.lasting, record{now, replicas})
	}
	d := Decision{Replicas: replicas, Able: ReadyForNewScale, Limited: DesiredWithinRange}
	if replicas == 0 {
		d.Active = ScalingDisabled
		return d
	}
	least, most := bounds(spec)
	if replicas < least || replicas > most {
		d.Replicas = min(max(replicas, least), most)
		d.Limited = TooFewReplicas
		if replicas > most {
			d.Limited = TooManyReplicas
		}
		s.note(now, replicas, d.Replicas)
		return d
	}

	up, down := rulesOf(spec.Behavior)
	down.window, _ = s.DownWindow(now, spec)
	wanted := d.recommend(replicas, readings, up.tolerance, down.tolerance)
	if d.Active != ValidMetricFound || d.Able == MetricsIncomplete {
		return d
	}
	d.Replicas = s.stabilize(now, replicas, wanted, up, down.window)
	within := func(n int32) int32 { return min(max(n, least), most) }
	switch held := within(d.Replicas); {
	case held < within(wanted):
		d.Able = ScaleUpStabilized
	case held > within(wanted):
		d.Able = ScaleDownStabilized
	}
	if limit := s.limit(now, replicas, up, 1); d.Replicas > limit {
		d.Replicas, d.Limited = limit, ScaleUpLimit
	}
	if limit := s.limit(now, replicas, down, -1); d.Replicas < limit {
		d.Replicas, d.Limited = limit, ScaleDownLimit
	}
	if d.Replicas >= most && wanted > most {
		d.Replicas, d.Limited = most, TooManyReplicas
	}
	if d.Replicas <= least && wanted < least {
		d.Replicas, d.Limited = least, TooFewReplicas
	}
	s.note(now, replicas, d.Replicas)
	return d
}

func bounds(spec *autoscalingv2.HorizontalPodAutoscalerSpec) (least, most int32) {
	least = 1
	if spec.MinReplicas != nil {
		least = *spec.MinReplicas
	}
	return least, max(least, spec.MaxReplicas)
}

// recommend returns the highest count that any metric asks for, and notes which
// one that is.
func (d *Decision) recommend(replicas int32, readings []Reading, toleranceUp, toleranceDown float64) int32 {
	wanted, incomplete := int32(0), false
	d.Active = FailedGetMetrics
	for _, r := range readings {
		if r.Err != nil {
			incomplete = true
			continue
		}
		incomplete = incomplete || r.Missing > 0
		d.Active = ValidMetricFound
		n := replicas
		switch most := max(r.Load, r.Most); {
		case r.Load > float64(replicas)*(1+toleranceUp):
			n = max(pods(r.Load), replicas)
		case most < float64(replicas)*(1-toleranceDown):
			n = min(pods(most), replicas)
		}
		if n > wanted || d.Metric == "" {
			wanted, d.Metric, d.Shows, d.Load = n, r.Metric, r.Shows, r.Load
		}
	}
	if d.Active == ValidMetricFound && incomplete && wanted < replicas {
		d.Able = MetricsIncomplete
		return replicas
	}
	return wanted
}

// pods returns how many Pods carry a load. Sums of fractions that should be whole
// are not rounded up.
func pods(load float64) int32 {
	return int32(min(math.Ceil(load-1e-9), math.MaxInt32))
}

// stabilize returns the count nearest to the present one that was recommended within the
// window of the direction in which the newest recommendation points. It never goes against
// that direction. A peak that was too short to add replicas keeps none either.
func (s *Scaler) stabilize(now time.Time, replicas, wanted int32, up rules, down time.Duration) int32 {
	if len(s.recommended) == 0 {
		s.recommended = append(s.recommended, record{now, replicas})
	}
	s.recommended = append(s.recommended, record{now, wanted})
	s.lasting = append(s.lasting, record{now, s.least(now, 0, DefaultScaleUpLooks)})
	s.forget(now, max(up.window, time.Minute), down)
	if wanted >= replicas {
		return max(s.least(now, up.window, up.looks), replicas)
	}
	result := wanted
	for _, r := range s.lasting {
		if now.Sub(r.at) < down {
			result = max(result, min(r.replicas, replicas))
		}
	}
	return result
}

// DownWindow returns how long fewer replicas must have been enough before some are removed, and
// whether that is longer than usual. A window that the spec names is never lengthened.
func (s *Scaler) DownWindow(now time.Time, spec *autoscalingv2.HorizontalPodAutoscalerSpec) (window time.Duration, lengthened bool) {
	_, down := rulesOf(spec.Behavior)
	if b := spec.Behavior; b != nil && b.ScaleDown != nil && b.ScaleDown.StabilizationWindowSeconds != nil {
		return down.window, false
	}
	n := min(s.premature(now), mostDoublings)
	return down.window << n, n > 0
}

// mostDoublings bounds the window at eight minutes.
const mostDoublings = 3

// premature counts how often replicas were removed lately that were needed again soon. Each
// time doubles the calm that it takes to remove some.
func (s *Scaler) premature(now time.Time) int {
	n := 0
	for i := 1; i < len(s.scaled); i++ {
		removed, added := s.scaled[i-1], s.scaled[i]
		if removed.replicas < 0 && added.replicas > 0 && added.at.Sub(removed.at) < 2*DefaultScaleDownWindow && now.Sub(added.at) < 15*time.Minute {
			n++
		}
	}
	return n
}

// limit returns how far the policies let the count go in one direction.
func (s *Scaler) limit(now time.Time, replicas int32, r rules, direction int32) int32 {
	if r.disabled {
		return replicas
	}
	if len(r.policies) == 0 {
		return direction * math.MaxInt32
	}
	var limits []int32
	for _, p := range r.policies {
		before := replicas // what there was when the policy's period began
		for _, c := range s.scaled {
			if now.Sub(c.at) < time.Duration(p.PeriodSeconds)*time.Second && c.replicas*direction > 0 {
				before -= c.replicas
			}
		}
		to := float64(before) + float64(direction*p.Value)
		if p.Type == autoscalingv2.PercentScalingPolicy {
			to = float64(before) * (1 + float64(direction*p.Value)/100)
		}
		// Rounded so that a small share of few replicas still is one of them.
		if direction > 0 {
			limits = append(limits, max(replicas, int32(min(math.Ceil(to), math.MaxInt32))))
		} else {
			limits = append(limits, min(replicas, int32(max(math.Floor(to), 0))))
		}
	}
	if r.least == (direction > 0) {
		return slices.Min(limits)
	}
	return slices.Max(limits)
}

// note remembers a change of the count, for the policies.
func (s *Scaler) note(now time.Time, from, to int32) {
	if from != to {
		s.scaled = append(s.scaled, record{now, to - from})
	}
}

// longestPeriod is the most that a policy's periodSeconds may be.
const longestPeriod = 30 * time.Minute

// least returns the lowest count that was recommended within a window, and by the last looks.
func (s *Scaler) least(now time.Time, window time.Duration, looks int) int32 {
	least := s.recommended[len(s.recommended)-1].replicas
	for i, r := range s.recommended {
		if now.Sub(r.at) < window || i >= len(s.recommended)-looks {
			least = min(least, r.replicas)
		}
	}
	return least
}

func (s *Scaler) forget(now time.Time, up, down time.Duration) {
	s.recommended = slices.DeleteFunc(s.recommended, func(r record) bool { return now.Sub(r.at) > up })
	s.lasting = slices.DeleteFunc(s.lasting, func(r record) bool { return now.Sub(r.at) > down })
	s.scaled = slices.DeleteFunc(s.scaled, func(r record) bool { return now.Sub(r.at) > longestPeriod })
}

// rules are one direction of spec.behavior.
type rules struct {
	window    time.Duration
	looks     int // for which a recommendation has to last at least, beside the window
	tolerance float64
	policies  []autoscalingv2.HPAScalingPolicy
	least     bool // the policy that changes least counts
	disabled  bool
}

func rulesOf(b *autoscalingv2.HorizontalPodAutoscalerBehavior) (up, down rules) {
	up = rules{tolerance: DefaultTolerance, looks: DefaultScaleUpLooks}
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
		r.window, r.looks = time.Duration(*from.StabilizationWindowSeconds)*time.Second, 1
	}
	if from.Tolerance != nil {
		r.tolerance = from.Tolerance.AsApproximateFloat64()
	}
	r.policies = from.Policies
	if from.SelectPolicy != nil {
		r.least = *from.SelectPolicy == autoscalingv2.MinChangePolicySelect
		r.disabled = *from.SelectPolicy == autoscalingv2.DisabledPolicySelect
	}
}
