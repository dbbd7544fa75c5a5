package judge

import (
	"fmt"
	"slices"
	"time"

	"github.com/skein-dev/skein/agent/object/release"
)

// A service shows progress if it exceeds one of these rates during progressWindow. Idle servers, retry
// loops and logs stay below them.
const (
	progressWindow = 15 * time.Second
	minCPUShare    = 0.1       // of one core
	minWriteRate   = 128 << 10 // bytes per second
	// A health check uses the CPU in bursts, so a service that has one must be busy for this share of the time.
	minBusyShare = 0.75
	minMeasured  = 500 * time.Millisecond
)

// maxIdleShare is the most of one core that an idle service uses. A program that waits for a slow disk
// shows no progress, but uses more.
const maxIdleShare = 0.02

// A span is the work of a service between two samples.
type span struct {
	end, length time.Duration
	cpu         time.Duration
	written     int64
}

// progress measures the work that services do while the observer sends them no request.
type progress struct {
	last  *Sample
	spans map[string][]span // within progressWindow, by service
	// logged has the last sample at which each service's log had grown.
	logged map[string]time.Duration
}

func (p *progress) add(o Observation) {
	if len(o.Pages) > 0 {
		p.last = nil
	}

	now := o.Elapsed
	for _, sample := range o.Samples {
		if p.last != nil {
			p.addSpans(*p.last, sample)
		}
		p.last = &sample
		now = sample.At
	}

	for service, spans := range p.spans {
		p.spans[service] = slices.DeleteFunc(spans, func(s span) bool { return s.end <= now-progressWindow })
	}
}

func (p *progress) addSpans(from, to Sample) {
	for service, after := range to.Services {
		before := from.Services[service]
		if before.CPU == 0 && before.Written == 0 { // the sample may have missed its node
			continue
		}

		s := span{end: to.At, length: to.At - from.At, cpu: max(after.CPU-before.CPU, 0), written: max(after.Written-before.Written, 0)}
		p.spans[service] = append(p.spans[service], s)
		if after.LastLog > before.LastLog {
			p.logged[service] = to.At
		}
	}
}

func (p *progress) forget(service string) {
	delete(p.spans, service)
	delete(p.logged, service)
}

// hasLoggedSince reports whether the log of a service has grown after a time.
func (p *progress) hasLoggedSince(service string, since time.Duration) bool {
	at, logged := p.logged[service]
	return logged && at > since
}

// sum returns the work of a service within progressWindow, and for how much of that it has used the CPU.
func (p *progress) sum(service string) (total span, busy time.Duration) {
	for _, s := range p.spans[service] {
		total.length += s.length
		total.cpu += s.cpu
		total.written += s.written
		if s.usesCPU() {
			busy += s.length
		}
	}
	return total, busy
}

// isIdle reports whether the samples show that a service does next to nothing.
func (p *progress) isIdle(service Service) bool {
	total, _ := p.sum(service.Name)
	quiet := total.cpu.Seconds() < maxIdleShare*total.length.Seconds()
	return total.length >= minMeasured && quiet && !p.isWorking(service)
}

func (p *progress) isWorking(service Service) bool {
	total, busy := p.sum(service.Name)
	switch {
	case total.length < minMeasured:
		return false
	case float64(total.written) >= minWriteRate*total.length.Seconds():
		return true
	case service.ProbeInterval > 0:
		return busy.Seconds() >= minBusyShare*total.length.Seconds()
	}
	return total.usesCPU()
}

func (s span) usesCPU() bool { return s.cpu.Seconds() >= minCPUShare*s.length.Seconds() }

// progresses reports whether a service is working, or a server for which it may be waiting, as the
// database is during a migration.
func (j *Judge) progresses(o Observation, service string) bool {
	if service == "" || j.mayCrashAgain(o, service) {
		return false
	}
	return slices.ContainsFunc(o.withServers(service), func(s Service) bool { return !j.mayCrashAgain(o, s.Name) && j.progress.isWorking(s) })
}

// logsProgress reports whether a service that is still starting has logged in the last third of its time. A
// retry loop logs too, so this only keeps a version from being blamed at the deadline.
func (j *Judge) logsProgress(o Observation, service string) bool {
	starting := !o.service(service).Up() && !j.mayCrashAgain(o, service)
	return starting && j.progress.hasLoggedSince(service, o.Elapsed-j.rules.Deadline/3)
}

func (j *Judge) mayCrashAgain(o Observation, service string) bool {
	r := j.services[service]
	return r != nil && o.Elapsed < r.provenAt
}

func (j *Judge) tooSlow(o Observation, c failingCheck) Result {
	reason := fmt.Sprintf("the version was still working when trial.deadline (%s) ended: %s", j.rules.Deadline, c.Reason)
	if excuse := j.lastingBlock(o, c.Service); excuse != "" { // a retry loop without a delay looks like work
		reason += "; " + excuse
	}

	hint := "set a longer x-skein.trial.deadline in the Compose file, and apply it again"
	if c.Hint != "" {
		hint += "; or " + c.Hint
	}
	return Result{Verdict: release.VerdictAborted, Cause: release.CauseTooSlow, Service: c.Service, Reason: reason, Hint: hint}
}
