package agenttest

import (
	"fmt"
	"slices"
	"time"
)

// A failure is a check that did not hold. Every failure fails the test. Its kind determines how much
// of the run continues; see simulate.
type failure struct {
	kind failureKind
	text string
}

type failureKind int

const (
	// violation is a broken safety invariant or a wrong final state.
	violation failureKind = iota
	// missedDeadline is a failed check of the form "X happens within time T".
	missedDeadline
)

func (f failure) String() string {
	if f.kind == missedDeadline {
		return "missed deadline: " + f.text
	}
	return "violation: " + f.text
}

func hasViolation(failures []failure) bool {
	return slices.ContainsFunc(failures, func(f failure) bool { return f.kind == violation })
}

// fail records a violation. All checks use it, except those that only test how long something
// takes.
func (c *Cluster) fail(format string, args ...any) {
	c.record(failure{violation, fmt.Sprintf(format, args...)})
}

// failDeadline records a missed deadline.
func (c *Cluster) failDeadline(format string, args ...any) {
	c.record(failure{missedDeadline, fmt.Sprintf(format, args...)})
}

func (c *Cluster) record(f failure) {
	c.trace.add("CHECK", "%s", f)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failures = append(c.failures, f)
}

// failed returns the failures so far, of both kinds.
func (c *Cluster) failed() []failure {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.failures)
}

func (c *Cluster) violated() bool { return hasViolation(c.failed()) }

// The three functions below poll a condition. The condition returns "" if it holds, and otherwise
// the reason why it does not. If it sees a state that is never allowed, it must call fail itself.

// eventually waits for a condition and records a missed deadline after the timeout. Unlike within,
// it keeps polling after a check has failed, and it can be used before the cluster has formed.
func (c *Cluster) eventually(timeout time.Duration, desc string, cond func() string) bool {
	reason := ""
	for end := time.Now().Add(timeout); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		c.restartFailedAgents()
		if !c.violated() {
			c.run(checks)
		}

		reason = cond()
		if reason == "" {
			return true
		}
	}
	c.failDeadline("timed out after %s waiting until %s: %s", timeout, desc, reason)
	return false
}

// within is like eventually, but for use in trials. It also runs the stateful checks. It returns
// false as soon as any check has failed, because the rest of a trial assumes that the earlier steps
// worked.
func (c *Cluster) within(timeout time.Duration, desc string, cond func() string) bool {
	reason := ""
	for end := time.Now().Add(timeout); len(c.failed()) == 0; c.advance(checkInterval) {
		if !time.Now().Before(end) {
			c.failDeadline("timed out after %s waiting until %s: %s", timeout, desc, reason)
			break
		}

		reason = cond()
		if reason == "" {
			return true
		}
	}
	return false
}

// convergeTimeout is far longer than any timeout or backoff that a healed cluster has to wait for.
const convergeTimeout = 3 * time.Minute

// converges checks the final state, after all faults have ended. A state that is still wrong after
// convergeTimeout counts as a violation, not as a missed deadline, because it indicates a bug such
// as a lost update or an orphaned container.
func (c *Cluster) converges(desc string, cond func() string) bool {
	reason := ""
	for end := time.Now().Add(convergeTimeout); !c.violated(); c.advance(checkInterval) {
		if !time.Now().Before(end) {
			c.fail("wrong final state: expected that %s: %s", desc, reason)
			c.trace.goroutines()
			break
		}

		reason = cond()
		if reason == "" {
			return true
		}
	}
	return false
}
