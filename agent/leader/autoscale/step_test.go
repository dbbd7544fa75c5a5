package autoscale

import (
	"errors"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	"k8s.io/apimachinery/pkg/api/resource"
)

func between(minReplicas, maxReplicas int32) *autoscalingv2.HorizontalPodAutoscalerSpec {
	return &autoscalingv2.HorizontalPodAutoscalerSpec{MinReplicas: &minReplicas, MaxReplicas: maxReplicas}
}

func load(l float64) []Reading { return []Reading{{Metric: "cpu", Load: l}} }

// settled returns the decision after a load has lasted for three syncs.
func settled(spec *autoscalingv2.HorizontalPodAutoscalerSpec, replicas int32, readings []Reading) Decision {
	var s Scaler
	s.Step(start, spec, replicas, readings)
	s.Step(start.Add(2*time.Second), spec, replicas, readings)
	return s.Step(start.Add(4*time.Second), spec, replicas, readings)
}

var start = time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)

func TestStep(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name     string
		spec     *autoscalingv2.HorizontalPodAutoscalerSpec
		replicas int32
		readings []Reading
		want     Decision
	}{
		{"immediate scale-up", between(1, 10), 2, load(5.1), Decision{6, "cpu", "", 5.1, ValidMetricFound, ReadyForNewScale, DesiredWithinRange}},
		{"within tolerance", between(1, 10), 10, load(9.2), Decision{10, "cpu", "", 9.2, ValidMetricFound, ReadyForNewScale, DesiredWithinRange}},
		{"scale-down is delayed", between(1, 10), 4, load(1), Decision{4, "cpu", "", 1, ValidMetricFound, ScaleDownStabilized, DesiredWithinRange}},
		{"no more than the maximum", between(1, 3), 2, load(5), Decision{3, "cpu", "", 5, ValidMetricFound, ReadyForNewScale, TooManyReplicas}},
		{"below the minimum", between(3, 5), 1, nil, Decision{3, "", "", 0, "", ReadyForNewScale, TooFewReplicas}},
		{"above the maximum", between(3, 5), 9, nil, Decision{5, "", "", 0, "", ReadyForNewScale, TooManyReplicas}},
		{"zero replicas disables scaling", between(2, 5), 0, load(9), Decision{0, "", "", 0, ScalingDisabled, ReadyForNewScale, DesiredWithinRange}},
		{"no metrics", between(1, 5), 2, []Reading{{Metric: "cpu", Err: errors.New("gone")}}, Decision{2, "", "", 0, FailedGetMetrics, ReadyForNewScale, DesiredWithinRange}},
		{"missing metrics block scale-down", between(1, 9), 4, []Reading{{Metric: "cpu", Load: 1, Missing: 2}}, Decision{4, "cpu", "", 1, ValidMetricFound, MetricsIncomplete, DesiredWithinRange}},
		{"partial metrics allow scale-up", between(1, 9), 4, []Reading{{Metric: "cpu", Load: 6, Missing: 2}}, Decision{6, "cpu", "", 6, ValidMetricFound, ReadyForNewScale, DesiredWithinRange}},
		{"highest metric wins", between(1, 9), 2, []Reading{{Metric: "cpu", Load: 1}, {Metric: "memory", Load: 3}}, Decision{3, "memory", "", 3, ValidMetricFound, ReadyForNewScale, DesiredWithinRange}},
	} {
		t.Run(test.name, func(t *testing.T) {
			if got := settled(test.spec, test.replicas, test.readings); got != test.want {
				t.Errorf("got  %+v\nwant %+v", got, test.want)
			}
		})
	}
}

// When a fluctuating load stays outside the bounds, the decision must name only the bound as its
// reason, not stabilization.
func TestLoadOutsideBounds(t *testing.T) {
	t.Parallel()
	for limited, at := range map[Reason]struct {
		replicas int32
		loads    [2]float64
	}{TooManyReplicas: {5, [2]float64{8.2, 11.7}}, TooFewReplicas: {3, [2]float64{0.4, 1.6}}} {
		var s Scaler
		for i := range 60 {
			d := s.Step(start.Add(time.Duration(2*i)*time.Second), between(3, 5), at.replicas, load(at.loads[i%2]))
			if d.Replicas != at.replicas || d.Able != ReadyForNewScale || d.Limited != limited {
				t.Fatalf("step %d: got %+v, want %d replicas and only %s", i, d, at.replicas, limited)
			}
		}
	}
}

func TestScaleDownAfterWindow(t *testing.T) {
	t.Parallel()
	var s Scaler
	replicas := int32(8)
	for after := time.Duration(0); after < 3*time.Minute; after += 2 * time.Second {
		demand := 2.0
		if after >= 36*time.Second && after <= 40*time.Second {
			demand = 5 // another short burst
		}
		got := s.Step(start.Add(after), between(1, 10), replicas, load(demand)).Replicas
		want := int32(8)
		switch {
		case after >= 100*time.Second:
			want = 2
		case after >= time.Minute:
			want = 5
		}
		if got != want {
			t.Fatalf("after %s: %d replicas, want %d", after, got, want)
		}
		replicas = got
	}
}

func TestPolicies(t *testing.T) {
	t.Parallel()
	spec := between(1, 100)
	minimal := autoscalingv2.MinChangePolicySelect
	disabled := autoscalingv2.DisabledPolicySelect
	atOnce := int32(0)
	spec.Behavior = &autoscalingv2.HorizontalPodAutoscalerBehavior{
		ScaleUp: &autoscalingv2.HPAScalingRules{StabilizationWindowSeconds: &atOnce, Policies: []autoscalingv2.HPAScalingPolicy{
			{Type: autoscalingv2.PodsScalingPolicy, Value: 4, PeriodSeconds: 15},
			{Type: autoscalingv2.PercentScalingPolicy, Value: 100, PeriodSeconds: 15},
		}},
		ScaleDown: &autoscalingv2.HPAScalingRules{SelectPolicy: &disabled},
	}
	var s Scaler
	replicas := int32(2)
	climb := func(at int) int32 {
		replicas = s.Step(start.Add(time.Duration(at)*time.Second), spec, replicas, load(50)).Replicas
		return replicas
	}
	for _, step := range []struct {
		at   int
		want int32
	}{{0, 6}, {2, 6}, {14, 6}, {15, 12}, {28, 12}, {30, 24}} {
		if got := climb(step.at); got != step.want {
			t.Fatalf("after %d s: %d replicas, want %d", step.at, got, step.want)
		}
	}
	spec.Behavior.ScaleUp.SelectPolicy = &minimal
	if got := climb(60); got != 28 {
		t.Errorf("got %d replicas with selectPolicy Min, want 28", got)
	}
	if got := s.Step(start.Add(time.Hour), spec, replicas, load(1)); got.Replicas != 28 || got.Limited != ScaleDownLimit {
		t.Errorf("with scale-down disabled: got %+v, want 28 replicas and ScaleDownLimit", got)
	}
}

func TestTolerance(t *testing.T) {
	t.Parallel()
	spec := between(1, 10)
	none := resource.MustParse("0")
	spec.Behavior = &autoscalingv2.HorizontalPodAutoscalerBehavior{ScaleUp: &autoscalingv2.HPAScalingRules{Tolerance: &none}}
	if got := settled(spec, 4, load(4.1)).Replicas; got != 5 {
		t.Errorf("got %d replicas with a tolerance of 0, want 5", got)
	}
}

// For any window, the count never rises while the current load needs fewer replicas, and never
// falls while it needs more.
func TestNeverScalesAgainstLoad(t *testing.T) {
	t.Parallel()
	for seed := range seeds(200) {
		random := rand.New(rand.NewPCG(seed, 1))
		spec := between(1, 50)
		up, down := random.Int32N(600), random.Int32N(600)
		spec.Behavior = &autoscalingv2.HorizontalPodAutoscalerBehavior{
			ScaleUp:   &autoscalingv2.HPAScalingRules{StabilizationWindowSeconds: &up},
			ScaleDown: &autoscalingv2.HPAScalingRules{StabilizationWindowSeconds: &down},
		}
		var s Scaler
		replicas := int32(10)
		for i := range 500 {
			l := random.Float64() * 50
			got := s.Step(start.Add(time.Duration(i)*2*time.Second), spec, replicas, load(l)).Replicas
			if got > replicas && l < float64(replicas) || got < replicas && l > float64(replicas) {
				t.Fatalf("seed %d: scaled from %d to %d replicas, against a load of %.1f", seed, replicas, got, l)
			}
			replicas = got
		}
	}
}

// The load rises and falls every ten minutes for an hour, with 20% noise. The replica count must
// rise once and fall once per wave.
func TestNoFlappingUnderNoisySine(t *testing.T) {
	t.Parallel()
	for seed := range seeds(20) {
		random := rand.New(rand.NewPCG(seed, 2))
		var s Scaler
		replicas := int32(5)
		turns := 0
		direction := 0
		for at := time.Duration(0); at < time.Hour; at += 2 * time.Second {
			wave := 5 + 4*math.Sin(2*math.Pi*at.Minutes()/10)
			got := s.Step(start.Add(at), between(1, 20), replicas, load(wave*(0.9+0.2*random.Float64()))).Replicas
			if got != replicas {
				d := 1
				if got < replicas {
					d = -1
				}
				if d != direction {
					turns++
					direction = d
				}
			}
			replicas = got
		}
		if turns > 13 { // six waves, each up and down, and the first partial one
			t.Errorf("seed %d: the count changed direction %d times in six waves, want at most 13", seed, turns)
		}
	}
}

// Short periodic spikes, such as garbage collection, neither add replicas nor prevent their
// removal.
func TestShortSpikesIgnored(t *testing.T) {
	t.Parallel()
	var s Scaler
	replicas := int32(4)
	for at := time.Duration(0); at < 10*time.Minute; at += 2 * time.Second {
		l := 1.0
		if at%(30*time.Second) == 0 {
			l = 20
		}
		got := s.Step(start.Add(at), between(1, 50), replicas, load(l)).Replicas
		if got > replicas {
			t.Fatalf("after %s: scaled up to %d replicas for a single spike", at, got)
		}
		replicas = got
	}
	if replicas != 1 {
		t.Errorf("got %d replicas in the end, want 1", replicas)
	}
}

// During a rollout, the true load lies between Load, which is scaled to the desired replicas, and
// MaxLoad, which includes the surge Pods.
func TestSurgeLoadIgnored(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		load, maxLoad float64
		want          int32
	}{{9, 12.5, 10}, {7, 9.5, 10}, {11.5, 14, 12}, {5, 6.5, 10}} {
		if got := settled(between(1, 50), 10, []Reading{{Load: test.load, MaxLoad: test.maxLoad}}); got.Replicas != test.want {
			t.Errorf("load from %.1f to %.1f: %d replicas, want %d", test.load, test.maxLoad, got.Replicas, test.want)
		}
	}
}

// The load returns right after each scale-down, which makes the scale-down premature.
func TestPrematureScaleDownDoublesWindow(t *testing.T) {
	t.Parallel()
	minute := int32(60)
	fixed := between(1, 10)
	fixed.Behavior = &autoscalingv2.HorizontalPodAutoscalerBehavior{ScaleDown: &autoscalingv2.HPAScalingRules{StabilizationWindowSeconds: &minute}}
	for name, tt := range map[string]struct {
		spec    *autoscalingv2.HorizontalPodAutoscalerSpec
		minutes []int
	}{
		"by default":                      {between(1, 10), []int{1, 2, 4, 8}},
		"explicit window is not extended": {fixed, []int{1, 1, 1}},
	} {
		t.Run(name, func(t *testing.T) {
			var s Scaler
			now := start
			replicas := int32(4)
			until := func(want int32) time.Duration {
				begin := now
				for replicas != want && now.Sub(begin) < time.Hour {
					now = now.Add(2 * time.Second)
					replicas = s.Step(now, tt.spec, replicas, load(float64(want))).Replicas
				}
				return now.Sub(begin)
			}
			for i, minutes := range tt.minutes {
				want := time.Duration(minutes) * time.Minute
				if window, extended := s.DownWindow(now, tt.spec); window != want || extended != (want > time.Minute) {
					t.Errorf("cycle %d: got window %s (extended: %t), want %s", i, window, extended, want)
				}
				if took := until(1); (took - want).Abs() > 4*time.Second {
					t.Errorf("cycle %d: scaled down after %s, want %s", i, took, want)
				}
				until(4)
			}
			if got, _ := s.DownWindow(now, tt.spec); got > 8*time.Minute {
				t.Errorf("window = %s, want at most 8m", got)
			}
			if got, _ := s.DownWindow(now.Add(15*time.Minute), tt.spec); got != time.Minute {
				t.Errorf("window after 15 minutes = %s, want 1m", got)
			}
		})
	}
}

// seeds returns how many seeds a randomized test tries: n, or a tenth of it with -short.
func seeds(n uint64) uint64 {
	if testing.Short() {
		return n / 10
	}
	return n
}
