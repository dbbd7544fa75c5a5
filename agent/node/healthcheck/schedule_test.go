package healthcheck

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// Failures of early probes never count, so a container gets as much time to start as in Kubernetes.
func TestEarlyProbesDoNotCount(t *testing.T) {
	start := time.Unix(0, 0)
	for name, tt := range map[string]struct {
		delay, period int32
		counts        []time.Duration
	}{
		"no initial delay":                  {0, 10, []time.Duration{10 * time.Second, 20 * time.Second, 30 * time.Second}},
		"an initial delay below the period": {4, 10, []time.Duration{10 * time.Second, 20 * time.Second, 30 * time.Second}},
		"an initial delay above the period": {15, 10, []time.Duration{15 * time.Second, 25 * time.Second, 35 * time.Second}},
	} {
		t.Run(name, func(t *testing.T) {
			s := NewSchedule(&corev1.Probe{InitialDelaySeconds: tt.delay, PeriodSeconds: tt.period}, start, start)
			var counted []time.Duration
			early := 0
			for len(counted) < len(tt.counts) {
				now := s.Next()
				if now.Sub(start) < time.Duration(tt.delay)*time.Second {
					t.Fatalf("probed %s after the start, before the initial delay", now.Sub(start))
				}
				if s.Counts(now) {
					counted = append(counted, now.Sub(start))
				} else {
					early++
				}
				s.Record(false, now, now.Add(time.Millisecond))
			}
			if !slices.Equal(counted, tt.counts) {
				t.Errorf("failures count at %s, want %s", counted, tt.counts)
			}
			if often := early > 5; often != (tt.delay < tt.period) {
				t.Errorf("got %d early probes, want more than 5 only if the initial delay is below the period", early)
			}
		})
	}
}

// probeUntil runs the early probes of a container that becomes ready after the given time. It
// returns when a probe noticed that, and how long all probes took. The last of durations repeats.
func probeUntil(ready time.Duration, durations ...time.Duration) (noticed, spent time.Duration) {
	start := time.Unix(0, 0)
	s := NewSchedule(&corev1.Probe{PeriodSeconds: 30}, start, start)

	for i := 0; ; i++ {
		at := s.Next()
		took := durations[min(i, len(durations)-1)]
		spent += took
		if at.Sub(start) >= ready {
			return at.Add(took).Sub(start), spent
		}
		s.Record(false, at, at.Add(took))
	}
}

func TestEarlyProbesNoticeReadinessSoon(t *testing.T) {
	const ms = time.Millisecond
	for name, tt := range map[string]struct {
		ready, within time.Duration
		durations     []time.Duration
	}{
		"a quick start":          {60 * ms, 120 * ms, []time.Duration{ms}},
		"a long start":           {12000 * ms, 15100 * ms, []time.Duration{ms}},
		"a slow first probe":     {800 * ms, 1100 * ms, []time.Duration{500 * ms, 30 * ms}},
		"probes on a slow node":  {1500 * ms, 2400 * ms, []time.Duration{300 * ms}},
		"a probe that times out": {1000 * ms, 2100 * ms, []time.Duration{1000 * ms, ms}},
	} {
		t.Run(name, func(t *testing.T) {
			noticed, _ := probeUntil(tt.ready, tt.durations...)
			if noticed > tt.within {
				t.Errorf("a container that is ready after %s is noticed after %s, want at most %s", tt.ready, noticed, tt.within)
			}
		})
	}
}

func TestExpensiveEarlyProbesBackOff(t *testing.T) {
	noticed, spent := probeUntil(29*time.Second, time.Second)

	limit := earlyBudget + time.Second + noticed/10
	if spent > limit {
		t.Errorf("probes took %s of %s, want at most %s", spent, noticed, limit)
	}
}
