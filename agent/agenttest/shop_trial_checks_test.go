package agenttest

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/internal/delivery"
	releaseobject "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

// outsider is the address of a customer, or of a server that the shop calls.
var outsider = netip.MustParseAddr("192.0.2.1")

// canCall reports whether a container's node lets it connect to the outside.
func (i *instance) canCall() bool { return !i.table.Blocks(i.spec.Sandbox.Address, outsider) }

// call is like canCall, but the node sees the attempt.
func (i *instance) call() bool {
	connected := i.table.Dial(i.spec.Sandbox.Address, netip.AddrPortFrom(outsider, 443))
	i.refused.Store(!connected)
	return connected
}

func (i *instance) acceptsVisitors() bool { return !i.table.Blocks(outsider, i.spec.Sandbox.Address) }

// isExposed reports whether a container's node lets it exchange packets with the outside.
func (i *instance) isExposed() bool { return i.canCall() || i.acceptsVisitors() }

func (i *instance) isOpen() bool { return i.canCall() && i.acceptsVisitors() }

// hasVisitors reports whether customers reach the shop, directly or through a router.
func (s *shop) hasVisitors(running []*instance) bool {
	forwards := func(m *Machine) bool { return len(s.siteEndpoints(m)) > 0 }
	served := slices.ContainsFunc(running, isOf(shopWeb)) && slices.ContainsFunc(s.machines, forwards)
	return served || slices.ContainsFunc(running, (*instance).acceptsVisitors)
}

// reachable reports whether the outside can see the result of a write.
func (s *shop) reachable(running []*instance) bool {
	return s.hasVisitors(running) || slices.ContainsFunc(running, s.acknowledges)
}

// acknowledges reports whether a container's writes must be kept. Without isolation, a trial promises
// that only to visitors.
func (s *shop) acknowledges(i *instance) bool {
	if t := s.step.trial; t != nil && t.unisolated {
		return i.acceptsVisitors()
	}
	return i.isExposed()
}

func (t *trialStep) isNew(i *instance) bool {
	return t.desired[i.service].has(i.version) && !t.old[i.service].has(i.version)
}

// startOnTrial lets a container with the new version change the data. The caller holds s.mu.
func (s *shop) startOnTrial(i *instance) {
	t := s.step.trial
	if t.isNew(i) {
		s.addToSchema(i.database, t.mark)
	}
	s.checkOnTrial(i)
}

// watchTrial checks the running containers.
func (s *shop) watchTrial(running []*instance) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, i := range running {
		s.checkOnTrial(i)
	}
}

// checkOnTrial checks one container. The caller holds s.mu.
func (s *shop) checkOnTrial(i *instance) {
	t := s.step.trial
	if t.isNew(i) && s.acknowledges(i) {
		t.exposed = i
	}

	isOld := t.old[i.service].has(i.version) && !t.desired[i.service].has(i.version)
	if isOld && !t.overruled && slices.Contains(s.schema(), t.mark) {
		s.fail("rule 11: %s runs on data that the new version has written", i)
	}
}

// alarms returns the problems of the shop that were reported during the step.
func (s *shop) alarms() []notification {
	return slices.DeleteFunc(s.webhook.received()[s.step.trial.messages:], func(m notification) bool {
		return m.Status != delivery.Firing || m.Namespace != shopName
	})
}

func (s *shop) reportedClosed() bool { return slices.ContainsFunc(s.alarms(), isAboutClosure) }

func isAboutClosure(m notification) bool {
	return m.Namespace == shopName && strings.HasSuffix(m.Problem, ":closed")
}

// trialResult is result for a trial, which changes all parts or none unless it is stuck.
func (r *submission) trialResult() lineup {
	switch r.release.GetOutcome() {
	case "succeeded":
		return r.desired
	case "rolled back":
		return r.before
	}

	out := lineup{}
	for _, part := range shopParts {
		out[part] = r.before[part].or(r.desired[part])
	}
	return out
}

// checkTrial is checkStep for a step with a trial.
func (s *shop) checkTrial(observed lineup) {
	t := s.step.trial
	stored := s.storedTrial()
	s.checkTrialData()
	s.checkJob(t.job, t.unisolated && stored.Undone)
	s.checkVerdict(stored)
	if stored.Verdict == releaseobject.VerdictPassed {
		s.checkRuns(stored)
	}

	for _, r := range s.step.submissions[1:] {
		if !r.endsTrial {
			s.checkExitCode(r)
		}
	}
	if last := s.step.submissions[len(s.step.submissions)-1]; last.release != nil {
		s.checkListedImages(last.release, observed)
	}
	if t.cmd.code == 0 {
		s.checkExitCode(t.submission)
	}
}

func (s *shop) checkAcknowledged(uploads volumetest.Data) {
	for _, claim := range []string{"db", "uploads"} {
		if kept := s.volume(claim).writes; !includes(kept, uploads) {
			s.fail("rule 10: the shop has acknowledged the uploads %s, but %s has %s", uploads, claim, kept)
		}
	}
}

func (s *shop) checkTrialData() {
	t := s.step.trial
	s.checkAcknowledged(t.acknowledged)

	s.mu.Lock()
	defer s.mu.Unlock()
	if t.undo == nil && !t.unrecorded {
		return
	}
	if t.exposed != nil {
		s.fail("rule 10: %s could reach the outside, and was undone", t.exposed)
	}
	if slices.Contains(s.schema(), t.mark) {
		s.fail("rule 11: the trial was undone, but the schema is %q", s.schema())
	}
}

func includes(all, part volumetest.Data) bool {
	for _, want := range part {
		covers := func(r volumetest.Range) bool { return r.From <= want.From && want.To <= r.To }
		if !slices.ContainsFunc(all, covers) {
			return false
		}
	}
	return true
}

// failsWhileBlocked reports whether the closed run may have a broken service with blocked connections. The
// cluster cannot rule those out as the cause.
func (s *shop) failsWhileBlocked() bool {
	t := s.step.trial
	return s.layout.Outgoing && !t.unisolated && lineup{shopWorker: t.desired[shopWorker]}.mayFail()
}

// checkVerdict checks that a good version is never blamed, and that a bad one never passes.
func (s *shop) checkVerdict(stored *releaseobject.Trial) {
	t := s.step.trial
	failsLate := s.lateFlaw.Load() != nil
	allowed := false
	code := exitRolledBack
	switch stored.Verdict {
	case releaseobject.VerdictPassed:
		allowed = !t.desired.mustFail() && !failsLate
		code = 0
	case releaseobject.VerdictFailed:
		allowed = t.desired.mayFail() || failsLate
	case releaseobject.VerdictAborted:
		followed := s.step.submissions[len(s.step.submissions)-1].cmd != t.cmd
		harmless := t.mishap == noMishap || t.mishap == lostClient
		allowed = followed || !harmless
	case releaseobject.VerdictInconclusive:
		allowed = s.alsoBreaks != nil || s.failsWhileBlocked()
	}

	if stored.Repeated() && t.desired.mustFail() {
		s.fail("rule 13: a broken version has passed its rehearsal")
	}
	hadLateFlaw := failsLate || t.recovers
	if stored.Repeated() && hadLateFlaw {
		code = exitFailed
	}
	if !allowed {
		s.fail("rule 13: unexpected verdict %q: %+v", stored.Verdict, stored.Problem)
	}
	if t.mishap == noMishap && t.cmd.code != code {
		s.fail("the verdict is %q, but the exit code is %d:\n%s", stored.Verdict, t.cmd.code, t.cmd.output)
	}
}
