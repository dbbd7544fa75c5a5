package healthcheck

import (
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// A schedule says when to probe. As with Kubernetes the first probe that counts is at
// initialDelaySeconds or, if that is longer, a period after the start, and the others
// follow each periodSeconds. Between the initial delay and the first that counts a
// container is asked early and often, so that one which is ready after 60 ms need not
// wait out ten seconds. That takes a tenth of the time at most, and its failures do not
// count.
type schedule struct {
	period   time.Duration
	Due      time.Time     // of the next probe that counts
	Early    time.Time     // of the next early one
	pause    time.Duration // between the last two early ones
	maxPause time.Duration // limits pause, if positive
}

// minPause is the shortest time between two early probes.
const minPause = 50 * time.Millisecond

// newSchedule is the schedule of a container that has run since a time.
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

// next is when to probe next.
func (s *schedule) Next() time.Time {
	if s.Early.Before(s.Due) {
		return s.Early
	}
	return s.Due
}

// counts says whether a failure counts of a probe that began at a time.
func (s *schedule) Counts(begun time.Time) bool { return !begun.Before(s.Due) }

// asked takes the result of a probe.
func (s *schedule) Asked(ok bool, begun, now time.Time) {
	if ok || s.Counts(begun) {
		s.Due = begun.Add(s.period)
		s.Early = s.Due
		return
	}
	s.pause = max(minPause, s.pause*3/2, 10*now.Sub(begun))
	if s.maxPause > 0 {
		s.pause = min(s.pause, s.maxPause)
	}
	s.Early = now.Add(s.pause)
}

func seconds(n int32, otherwise int32) time.Duration {
	if n <= 0 {
		n = otherwise
	}
	return time.Duration(n) * time.Second
}

// A counter counts successes and failures in a row.
type Counter struct{ Good, Bad int32 }

func (c *Counter) Add(ok bool) {
	if ok {
		c.Good, c.Bad = c.Good+1, 0
	} else {
		c.Good, c.Bad = 0, c.Bad+1
	}
}

// kindOfFailure is a transcript without what was answered in detail: "GET URL: 503
// Service Unavailable", "exec PROGRAM: exit code 1".
func KindOfFailure(transcript string) string {
	parts := strings.SplitN(transcript, ": ", 3)
	return strings.Join(parts[:min(2, len(parts))], ": ")
}
