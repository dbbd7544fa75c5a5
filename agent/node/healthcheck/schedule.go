package healthcheck

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// schedule determines when to probe. There are two kinds of probe runs. Regular probes follow
// Kubernetes' schedule, and their failures count toward failureThreshold. The first one runs after
// initialDelaySeconds or after one period, whichever is longer, and later ones run every
// periodSeconds.
//
// Early probes run frequently between the initial delay and the first regular probe, so that a
// container that is ready after 60ms does not have to wait ten seconds. Their failures do not
// count.
type schedule struct {
	period   time.Duration
	Due      time.Time     // time of the next regular probe
	Early    time.Time     // time of the next early probe
	first    time.Time     // time of the first early probe
	spent    time.Duration // total duration of the early probes
	maxPause time.Duration // limits the pause after an early probe, if positive
}

const (
	// minPause is the shortest time between two early probes.
	minPause = 50 * time.Millisecond

	// earlyBudget is how long the early probes may take in total before they count as expensive.
	// One slow probe does not show that: the first one often reads its program from the disk.
	earlyBudget = 2 * time.Second
)

// NewSchedule returns the schedule of a container that has been running since the given time.
func NewSchedule(probe *corev1.Probe, since, now time.Time) schedule {
	delay, period := seconds(probe.InitialDelaySeconds, 0), seconds(probe.PeriodSeconds, 10)
	s := schedule{period: period, Early: since.Add(delay)}
	if s.Early.Before(now) {
		s.Early = now
	}
	s.first = s.Early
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

// Counts reports whether a probe that started at start is a regular probe, whose failure counts
// toward failureThreshold.
func (s *schedule) Counts(start time.Time) bool { return !start.Before(s.Due) }

// Record updates the schedule with the result of a probe.
func (s *schedule) Record(ok bool, start, now time.Time) {
	if ok || s.Counts(start) {
		s.Due = start.Add(s.period)
		s.Early = s.Due
		return
	}

	took := now.Sub(start)
	s.spent += took
	s.Early = now.Add(s.pause(took, now))
}

// pause returns the time between a failed early probe and the next one. After a failover, clients
// wait for that probe, so the pause normally adds at most a quarter to the container's start.
// Expensive probes would slow that start down, and get about a tenth of the time.
func (s *schedule) pause(took time.Duration, now time.Time) time.Duration {
	pause := max(minPause, took, now.Sub(s.first)/4)
	if s.spent > earlyBudget {
		pause = max(pause, 10*took)
	}
	if s.maxPause > 0 {
		pause = min(pause, s.maxPause)
	}
	return pause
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
		c.Successes++
		c.Failures = 0
	} else {
		c.Successes = 0
		c.Failures++
	}
}

// FailureKind returns a failure message without the response details, for example "GET URL: 503
// Service Unavailable" or "exec PROGRAM: exit code 1".
func FailureKind(message string) string {
	parts := strings.SplitN(message, ": ", 3)
	return strings.Join(parts[:min(2, len(parts))], ": ")
}
