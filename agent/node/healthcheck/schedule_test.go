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
