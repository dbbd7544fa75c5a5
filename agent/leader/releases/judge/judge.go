// Package judge decides whether a version of a project works, from a series of observations during a
// trial. It reads no clock and has no side effects.
package judge

import (
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

// blockedTimeout is how long a Pod may be unable to start for a reason other than its program.
const blockedTimeout = 30 * time.Second

// healthMargin is how long a program may need to become healthy once its ports are open.
const healthMargin = 10 * time.Second

// Rules are the conditions under which a version passes.
type Rules struct {
	Settle   time.Duration // for how long all checks must pass
	Deadline time.Duration // by when they must begin to pass
	// ErrorTime is for how long a front page may report an error that does not announce a start.
	ErrorTime time.Duration
	Pages     []release.Page // of the earlier version
}

// A Service is the state of one service.
type Service struct {
	Name     string
	Upstream []string // the services on which it depends, directly or not
	Begun    bool     // its dependencies have let it start
	// Waiting is why it is not up. It is empty once its Pods are ready and its ports are open.
	Waiting string
	Checked bool // it has a health check or a port, so being up proves that it has started
	Blocked bool // a Pod cannot start
	Broken  bool // it will not recover

	Unhealthy     bool // its health check has used up its retries
	Listening     bool // its earlier ports, if any, are open
	ProbeInterval time.Duration

	Stopped  []string // the Pods that have failed, and that their restart policy does not restart
	Crashed  bool     // a container has exited, and does not run again yet
	Exits    int
	LastExit string
	Lifetime time.Duration // of the container that has exited last
}

// Up reports whether the service passes its own checks.
func (s Service) Up() bool { return s.Begun && s.Waiting == "" }

// AllUp reports whether all services pass their own checks.
func AllUp(services []Service) bool {
	return !slices.ContainsFunc(services, func(s Service) bool { return !s.Up() })
}

// An Observation is the state of a project at one moment.
type Observation struct {
	Elapsed  time.Duration // since the version began to start
	Services []Service
	Pages    []release.Page // needed only if all services are up
	// Incomplete is why the observation cannot show that the version works.
	Incomplete string
}

// A Result is the decision after an Observation.
type Result struct {
	Verdict release.Verdict // empty if there is none yet
	Service string          // may be empty
	Reason  string          // for the verdict or for the wait
	Cause   release.Cause   // of a verdict against the version; empty means release.CauseFailed
	Hint    string
	Remarks []string // differences that do not fail the version
	// Left is the rest of the settling time, while all checks pass.
	Left time.Duration
	// Replace lists the stopped Pods that get a second start.
	Replace []string
}

// A Judge follows one start of a project.
type Judge struct {
	rules    Rules
	services map[string]*record
	passing  stopwatch
	errors   stopwatch // since the first error of a front page
}

type record struct {
	exits    int
	served   bool // it has been up while the services that it may need were up
	strikes  int  // exits while they were up
	blocked  stopwatch
	able     stopwatch // since it has been listening while they were up
	replaced []string  // see Result.Replace
}

// A stopwatch measures the time since its first reading.
type stopwatch struct {
	running bool
	start   time.Duration
}

func (w *stopwatch) read(now time.Duration) time.Duration {
	if !w.running {
		*w = stopwatch{running: true, start: now}
	}
	return now - w.start
}

// New returns a Judge.
func New(rules Rules) *Judge { return &Judge{rules: rules, services: map[string]*record{}} }

// Observe takes the next observation into account.
func (j *Judge) Observe(o Observation) Result {
	var replace []string
	for _, s := range o.Services {
		result := j.checkService(o, s)
		if result.Verdict != "" {
			return result
		}
		replace = append(replace, result.Replace...)
	}

	result, waits := j.firstWait(o)
	if waits {
		j.passing = stopwatch{}
		result.Replace = replace
		return result
	}

	left := j.rules.Settle - j.passing.read(o.Elapsed)
	if left > 0 {
		return Result{Reason: "watching it for " + j.rules.Settle.String(), Left: left}
	}
	return Result{Verdict: release.VerdictPassed}
}

// checkService returns a verdict if a service has failed for good.
//
// Many programs exit until their database accepts connections, so an exit counts only while the other
// services are up. Even then, the first one is forgiven unless the service has been up itself, because
// that container may have started earlier.
func (j *Judge) checkService(o Observation, s Service) Result {
	r := j.services[s.Name]
	if r == nil {
		r = &record{}
		j.services[s.Name] = r
	}

	exited := s.Exits > r.exits
	r.exits = s.Exits
	supported := isSupported(o.Services, s)
	if exited {
		j.passing = stopwatch{}
	}
	if exited && supported {
		r.strikes++
	}
	if !s.Blocked {
		r.blocked = stopwatch{}
	}

	crashes := exited && (r.served || r.strikes > 1)
	unhealthy := r.staysUnhealthy(s, supported, o.Elapsed)
	switch {
	case s.Broken, unhealthy:
		return failure(s, s.Waiting)
	case crashes:
		return failure(s, s.LastExit)
	case s.Blocked && r.blocked.read(o.Elapsed) >= blockedTimeout:
		return Result{Verdict: release.VerdictAborted, Service: s.Name, Reason: "service " + s.Name + " cannot start: " + s.Waiting}
	case supported && len(s.Stopped) > 0:
		return r.replaceOnce(s)
	}

	if supported && s.Up() && s.Checked {
		r.served = true
	}
	return Result{}
}

// staysUnhealthy reports whether a health check still fails after it has had the chance to pass. A
// program may migrate its data, or wait for its database, for longer than the check allows.
func (r *record) staysUnhealthy(s Service, supported bool, now time.Duration) bool {
	if !s.Begun || !s.Listening || !supported {
		r.able = stopwatch{}
		return s.Unhealthy && r.served
	}

	checkedSince := r.able.read(now) >= s.ProbeInterval+healthMargin
	return s.Unhealthy && (checkedSince || r.served)
}

// replaceOnce gives stopped Pods one more start. They may have used up their restarts while the other
// services were starting.
func (r *record) replaceOnce(s Service) Result {
	if r.replaced == nil {
		r.replaced = s.Stopped
	}
	if slices.ContainsFunc(s.Stopped, func(pod string) bool { return !slices.Contains(r.replaced, pod) }) {
		return failure(s, s.Waiting)
	}
	return Result{Replace: s.Stopped}
}

func failure(s Service, reason string) Result {
	return Result{Verdict: release.VerdictFailed, Service: s.Name, Reason: "service " + s.Name + " failed: " + reason}
}

// isSupported reports whether none of the services that s may need is still starting. Files often omit
// depends_on, so those are all that do not depend on s. One that fails too is not waited for.
func isSupported(all []Service, s Service) bool {
	return !slices.ContainsFunc(all, func(other Service) bool {
		mayBeNeeded := other.Name != s.Name && !slices.Contains(other.Upstream, s.Name)
		servesErrors := other.Unhealthy && other.Listening
		starting := other.Begun && !other.Up() && !other.Crashed && !servesErrors
		return mayBeNeeded && starting
	})
}

// firstWait returns the first check that does not pass, with a verdict if its time is up.
func (j *Judge) firstWait(o Observation) (_ Result, waits bool) {
	wait := func(verdict release.Verdict, service, reason string) (Result, bool) {
		if o.Elapsed < j.rules.Deadline {
			return Result{Service: service, Reason: reason}, true
		}
		return Result{Verdict: verdict, Service: service, Reason: fmt.Sprintf("after %s, %s", j.rules.Deadline, reason)}, true
	}

	if o.Incomplete != "" {
		return wait(release.VerdictAborted, "", o.Incomplete)
	}
	for _, s := range o.Services {
		if s.Begun && !s.Up() {
			return wait(release.VerdictFailed, s.Name, "service "+s.Name+" is not up: "+s.Waiting)
		}
	}
	if !AllUp(o.Services) {
		return wait(release.VerdictAborted, "", "not all services have started")
	}

	for _, page := range o.Pages {
		reason := j.newError(page)
		if reason == "" {
			continue
		}
		if !mayBeStarting(page.Status) && j.errors.read(o.Elapsed) >= j.rules.ErrorTime {
			return Result{Verdict: release.VerdictFailed, Service: page.Service, Reason: reason}, true
		}
		return wait(release.VerdictFailed, page.Service, reason)
	}
	return Result{}, false
}

// newError describes an error of a front page that the earlier version did not have, or returns "".
// A new site may reject the request, but must not fail.
func (j *Judge) newError(page release.Page) string {
	allowed := clientError
	for _, before := range j.rules.Pages {
		if before.Address == page.Address {
			allowed = severityOf(before.Status)
		}
	}

	switch {
	case severityOf(page.Status) <= allowed:
		return ""
	case page.Status == 0:
		return "the front page " + page.Address + " does not respond"
	}
	return fmt.Sprintf("the front page %s responds with status %d", page.Address, page.Status)
}

type severity int

const (
	noError severity = iota
	clientError
	serverError
)

func severityOf(status int) severity {
	switch {
	case status == 0, status >= http.StatusInternalServerError:
		return serverError
	case status == http.StatusTooManyRequests: // the trial's own requests can cause it
		return noError
	case status >= http.StatusBadRequest:
		return clientError
	}
	return noError
}

// mayBeStarting reports whether programs or their proxies use a status during a start or a migration.
func mayBeStarting(status int) bool {
	return slices.Contains([]int{0, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout}, status)
}
