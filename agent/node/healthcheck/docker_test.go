package healthcheck

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestFailuresInTheStartPeriodDoNotCount(t *testing.T) {
	t.Parallel()
	start := time.Unix(0, 0)
	target := Target{
		Pod:       &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{annotationDocker + "c": "1m0s,2s"}}},
		Container: &corev1.Container{Name: "c"},
	}
	s := NewSchedule(&corev1.Probe{PeriodSeconds: 10}, start, start)
	s.AllowStartPeriod(target, start)
	healthy := s

	for last := start; !s.Counts(s.Next()); last = s.Next() {
		s.Record(false, last, last)
		if s.Next().Sub(last) > 2*time.Second {
			t.Fatalf("%s between two checks, want at most the start interval", s.Next().Sub(last))
		}
	}
	if got := s.Next().Sub(start); got != time.Minute {
		t.Errorf("the first failure counts after %s, want 1m", got)
	}

	healthy.Record(true, start, start)
	if !healthy.Counts(start.Add(10 * time.Second)) {
		t.Error("a success does not end the start period")
	}
}
