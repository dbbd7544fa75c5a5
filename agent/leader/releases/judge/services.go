package judge

import (
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

// blockedTimeout is how long a Pod may be unable to start for a reason other than its program.
const blockedTimeout = 30 * time.Second

// healthMargin is how long a program may need to become healthy once its ports are open.
const healthMargin = 10 * time.Second

// crashMargin covers the rounding of a container's lifetime, and the delay until its exit is reported.
const crashMargin = 3 * time.Second

// A record is the history of one service.
type record struct {
	exits    int
	served   bool // it has been up while the services that it may need were up
	strikes  int  // exits while they were up
	blocked  stopwatch
	able     stopwatch // since it has been listening while they were up
	idle     stopwatch // since it has had a closed port and no work while they were up
	replaced []string  // see Result.Replace

	crashes  int           // observed exits, also of replaced Pods
	provenAt time.Duration // when its container will have outlived the one that has exited
}

func (j *Judge) recordOf(s Service, now time.Duration) *record {
	if r := j.services[s.Name]; r != nil {
		return r
	}

	r := &record{}
	if j.rules.Resumed && s.Exits > 0 {
		r.exits = s.Exits
		r.provenAt = now + j.watchTime(s) - s.Uptime
	}
	j.services[s.Name] = r
	return r
}

// watchTime returns how long a restarted container must run to show that it does not exit in the same way.
func (j *Judge) watchTime(s Service) time.Duration {
	lifetime := min(s.Lifetime, j.rules.Deadline)
	return lifetime + max(lifetime/5, crashMargin)
}

// checkService returns a verdict if a service has failed for good.
//
// Many programs exit until their database accepts connections, so an exit counts only while the other
// services are up. Even then, the first one is forgiven unless the service has been up itself, because
// that container may have started earlier.
func (j *Judge) checkService(o Observation, s Service) Result {
	r := j.recordOf(s, o.Elapsed)
	exited := s.Exits > r.exits
	r.exits = s.Exits
	supported := isSupported(o.Services, s)
	if exited {
		j.passing = stopwatch{}
		r.crashes++
	}
	restarting := s.Crashed && !s.Up() // a failed Pod may remain beside its replacement
	if exited || restarting {
		r.provenAt = o.Elapsed + j.watchTime(s)
		j.progress.forget(s.Name)
	}
	if exited && supported {
		r.strikes++
	}
	if !s.Blocked {
		r.blocked = stopwatch{}
	}

	crashes := exited && (r.served || r.strikes > 1)
	unhealthy := r.staysUnhealthy(s, supported, o.Elapsed)
	hangs := j.hangs(o, s, supported)
	stillStarting := !r.served && j.progresses(o, s.Name)
	switch {
	case s.Broken, unhealthy && !stillStarting:
		return failure(s, s.Waiting)
	case crashes:
		return failure(s, s.LastExit)
	case s.Blocked && r.blocked.read(o.Elapsed) >= blockedTimeout:
		return Result{Verdict: release.VerdictAborted, Service: s.Name, Reason: "service " + s.Name + " cannot start: " + s.Waiting}
	case supported && len(s.Stopped) > 0:
		return r.replaceOnce(s)
	case hangs:
		result := failure(s, fmt.Sprintf("it has been idle for %s, and %s", j.rules.IdleTime, s.Waiting))
		result.Hint = fmt.Sprintf("if it only waits before its start, set x-skein.trial.deadline to more than %s", release.DefaultDeadline)
		return result
	}

	if supported && s.Up() && s.Checked {
		r.served = true
	}
	return Result{}
}

// hangs reports whether a service has not opened its ports, worked or logged for Rules.IdleTime. A
// health check that has not used up its retries keeps its time.
func (j *Judge) hangs(o Observation, s Service, supported bool) bool {
	r := j.services[s.Name]
	portClosed := s.Running && !s.IsJob && !s.Listening && !s.Up()
	awaitsCheck := s.ProbeInterval > 0 && !s.Unhealthy
	measured := o.Incomplete == "" && !o.Activity.Partial
	active := slices.ContainsFunc(o.withServers(s.Name), func(other Service) bool { return other.Running && !j.progress.isIdle(other) })
	if j.rules.IdleTime == 0 || !portClosed || !supported || !measured || active {
		r.idle = stopwatch{}
		return false
	}

	idleFor := r.idle.read(o.Elapsed)
	logs := j.progress.hasLoggedSince(s.Name, o.Elapsed-j.rules.IdleTime)
	return idleFor >= j.rules.IdleTime && !awaitsCheck && !logs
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
		servesErrors := other.Unhealthy && other.Listening
		starting := other.Begun && !other.Up() && !other.Crashed && !servesErrors
		return s.mayNeed(other) && starting
	})
}
