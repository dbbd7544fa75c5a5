package healthcheck

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// schedule determines when to probe. As in Kubernetes, the first probe that counts runs after
// initialDelaySeconds or after one period, whichever is longer, and then every periodSeconds.
//
// Between the initial delay and that first probe, early probes run frequently, so that a container
// that is ready after 60ms need not wait ten seconds. Early probes take at most a tenth of the
// time, and their failures do not count.
type schedule struct {
	period   time.Duration
	Due      time.Time     // time of the next probe that counts
	Early    time.Time     // time of the next early probe
	pause    time.Duration // interval between the last two early probes
	maxPause time.Duration // limits pause, if positive
}

// minPause is the shortest time between two early probes.
const minPause = 50 * time.Millisecond

// NewSchedule returns the schedule of a container that has been running since the given time.
func NewSchedule(probe *corev1.Probe, since, now time.Time) schedule {
	delay, period := seconds(probe.InitialDelaySeconds, 0), seconds(probe.PeriodSeconds, 10)
	s := schedule{period: period, Early: since.Add(delay)}
	if s.Early.Before(now) {
		s.Early = now
	}
	s.Due = s.Early
	if delay < period {
		s.Due = now.Add(period)
	}
	return s
}

// Next returns the time of the next probe.
func (s *schedule) Next() time.Time {
	if s.Early.Before(s.Due) {
		return s.Early
	}
	return s.Due
}

// Counts reports whether the failure of a probe that started at start counts.
func (s *schedule) Counts(start time.Time) bool { return !start.Before(s.Due) }

// Record updates the schedule with the result of a probe.
func (s *schedule) Record(ok bool, start, now time.Time) {
	if ok || s.Counts(start) {
		s.Due = start.Add(s.period)
		s.Early = s.Due
		return
	}
	s.pause = max(minPause, s.pause*3/2, 10*now.Sub(start))
	if s.maxPause > 0 {
		s.pause = min(s.pause, s.maxPause)
	}
	s.Early = now.Add(s.pause)
}

func seconds(n int32, fallback int32) time.Duration {
	if n <= 0 {
		n = fallback
	}
	return time.Duration(n) * time.Second
}

// Counter counts consecutive successes and failures.
type Counter struct{ Successes, Failures int32 }

func (c *Counter) Add(ok bool) {
	if ok {
		c.Successes, c.Failures = c.Successes+1, 0
	} else {
		c.Successes, c.Failures = 0, c.Failures+1
	}
}

// FailureKind returns a failure message without the response details, for example "GET URL: 503
// Service Unavailable" or "exec PROGRAM: exit code 1".
func FailureKind(transcript string) string {
	parts := strings.SplitN(transcript, ": ", 3)
	return strings.Join(parts[:min(2, len(parts))], ": ")
}
