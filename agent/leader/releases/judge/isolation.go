package judge

import (
	"cmp"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

const (
	// isolationTime is for how long a project may fail while its attempts to reach a server are blocked.
	// It is also the longest gap within a series of attempts.
	isolationTime = 20 * time.Second
	// recentTime is how soon after a blocked attempt a failure may be its result.
	recentTime = 5 * time.Second

	// One request can cause several look-ups and connections at once. Repeated attempts therefore show in
	// minRepeats samples over minRepeatTime.
	minRepeats    = 3
	minRepeatTime = time.Second
)

const isolateHint = `to allow outgoing traffic during a trial, set "trial: {isolate: false}" under x-skein in the Compose file, and apply it again; ` +
	"changes outside the project are then not undone"

// mayBeIsolatedHint must not lead a user to install a broken version with less protection.
const mayBeIsolatedHint = "read the service's log first, because the blocked request may be unrelated, such as a check for updates; " +
	`only if the service cannot work without that server, set "trial: {isolate: false}" under x-skein, after which a failed trial undoes less`

// An attempt is that of a service to reach a server outside its closed project.
type attempt struct{ service, server string }

func (a attempt) String() string {
	return "service " + a.service + " cannot reach " + a.server + " while the project is closed"
}

// A series is the latest sequence of equal attempts.
type series struct {
	attempt
	total       int64 // since the project was closed
	samples     int   // in which total has risen
	first, last time.Duration
}

// blocks follows the attempts that the closure has blocked.
type blocks struct {
	series map[attempt]*series
	now    time.Duration // of the last sample
}

func (b *blocks) add(samples []Sample) {
	for _, sample := range samples {
		for service, activity := range sample.Services {
			for server, total := range activity.Blocked {
				b.count(attempt{service, server}, total, sample.At)
			}
		}
		b.now = sample.At
	}
}

func (b *blocks) count(a attempt, total int64, at time.Duration) {
	s := cmp.Or(b.series[a], &series{attempt: a})
	if total <= s.total {
		return
	}

	if s.samples == 0 || b.now-s.last > isolationTime {
		s.samples = 0
		s.first = at
	}
	s.total = total
	s.samples++
	s.last = at
	b.series[a] = s
}

// describe returns the most frequent matching attempt of the first of the services that has one, or "".
func (b *blocks) describe(services []Service, matches func(*series) bool) string {
	for _, service := range services {
		var found []*series
		for _, s := range b.series {
			if s.service == service.Name && matches(s) {
				found = append(found, s)
			}
		}

		slices.SortFunc(found, func(x, y *series) int { return cmp.Or(y.samples-x.samples, cmp.Compare(x.server, y.server)) })
		if len(found) > 0 {
			return found[0].String()
		}
	}
	return ""
}

// lastingBlock describes a server that a service has lacked for isolationTime, or returns "".
func (j *Judge) lastingBlock(o Observation, service string) string {
	if service == "" {
		return ""
	}

	now := j.blocks.now
	return j.blocks.describe(o.withServers(service), func(s *series) bool {
		// A series has ended once it has been silent for longer than it lasted. That allows for a backoff.
		continues := s.samples >= minRepeats && now-s.last <= min(s.last-s.first, isolationTime)
		return continues && now-s.first >= isolationTime
	})
}

// excuses returns Result.Excuses.
func (j *Judge) excuses(o Observation) map[string]string {
	if len(j.blocks.series) == 0 {
		return nil
	}

	neighbors := j.rules.Baseline.AllNeighbors()
	isNeighbor := func(s *series) bool {
		return slices.ContainsFunc(neighbors, func(neighbor string) bool { return hostOf(neighbor) == hostOf(s.server) })
	}

	excuses := map[string]string{}
	for _, s := range o.Services {
		neighbor := j.blocks.describe(o.withServers(s.Name), isNeighbor)
		excuses[s.Name] = cmp.Or(neighbor, j.blocks.describe([]Service{s}, j.wasJustRepeated))
	}
	return excuses
}

// wasJustRepeated reports whether a program was retrying until now. One attempt at each start does not
// count, because a broken version makes that too, and an excuse would end the project's automatic updates.
func (j *Judge) wasJustRepeated(s *series) bool {
	if j.blocks.now-s.last > recentTime {
		return false
	}

	r := cmp.Or(j.services[s.service], &record{})
	retries := s.samples - r.crashes
	return retries >= minRepeats && s.last-s.first >= minRepeatTime
}

// mentionBlock adds a possible cause to a failure that has no excuse.
func (j *Judge) mentionBlock(failure Result) Result {
	isRecent := func(s *series) bool { return s.samples > 1 && j.blocks.now-s.last <= recentTime }
	blocked := j.blocks.describe([]Service{{Name: failure.Service}}, isRecent)
	if blocked == "" {
		return failure
	}

	failure.Reason += "; note that " + blocked
	failure.Hint = cmp.Or(failure.Hint, mayBeIsolatedHint)
	return failure
}

// hostOf returns "db" for "db:5432 in project shared". A blocked look-up has no port.
func hostOf(server string) string {
	address, _, _ := strings.Cut(server, " ")
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return address
}

func isolated(service, excuse, reason string) Result {
	return Result{
		Verdict: release.VerdictInconclusive, Cause: release.CauseIsolated, Service: service, Reason: excuse + ", and " + reason,
		Hint: isolateHint,
	}
}
