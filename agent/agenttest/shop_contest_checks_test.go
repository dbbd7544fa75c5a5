package agenttest

import (
	"fmt"
	"slices"

	releaseobject "github.com/skein-dev/skein/agent/object/release"
)

// mark is the line that each container of the newer build adds to the schema.
func (c *contest) mark() string { return "written by " + c.newer }

// moves reports whether the operation must take a service to the other build.
func (c *contest) moves(service string) bool {
	if service == shopMailer && c.mailer.isUnlisted() {
		return c.operation.isTried() && c.sharesTag()
	}
	return service != shopDB
}

// mustReject reports whether a trial can see a flaw in the newer build. It cannot if a user has stopped
// or replaced the broken service beforehand.
func (c *contest) mustReject() bool {
	mayBeStopped := c.rival == startsService || (c.early && !c.rival.readsFile)
	return c.operation.isTried() && c.flaw != goodVersion && !mayBeStopped
}

// startInContest lets a container of the newer build change the data. The caller holds s.mu.
func (s *shop) startInContest(i *instance) {
	c := s.step.contest
	if i.version["image"] == c.newer {
		s.addToSchema(i.database, c.mark())
	}
	s.checkInContest(i)
}

// checkInContest checks a running container. The caller holds s.mu.
func (s *shop) checkInContest(i *instance) {
	c := s.step.contest
	if c.requested && !c.overruled {
		c.overruled = guardOf(s.storedHistory()) == ""
	}

	protectsData := c.operation.isTried() || c.operation == dataUndo
	if !protectsData || c.overruled || !c.moves(i.service) {
		return
	}
	if i.version["image"] == c.older && slices.Contains(s.schema(), c.mark()) {
		s.fail("rule 11: %s runs on data that %s has written", i, c.newer)
	}
}

// watchContest checks the running containers, and records the progress of trials.
func (s *shop) watchContest(running []*instance) {
	c := s.step.contest
	if c.before == nil {
		return // it is being prepared
	}

	h := s.storedHistory()
	c.recordTrial(h.Trial)
	if c.guard != "" && c.guard == guardOf(h) && c.second.exited() {
		c.enclosed = true
		c.abortable = c.abortable || !h.Trial.Repeated()
	}
	if c.mustReject() && c.hasVerdict(releaseobject.VerdictPassed) {
		s.fail("rule 13: the broken build %s has passed its trial", c.newer)
	}
	if h.Trial.In(releaseobject.TrialSaving) && len(running) > 0 {
		s.fail("rule 16: %s runs while the trial takes its snapshot", running[0])
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, i := range running {
		s.checkInContest(i)
		installed := i.version["image"] == c.newer && i.isExposed()
		if installed && c.mustReject() && !c.overruled {
			s.fail("rule 14: %s runs outside a trial, although no user has requested that", i)
		}
	}
}

func (c *contest) recordTrial(t *releaseobject.Trial) {
	isSame := func(other *releaseobject.Trial) bool { return other != nil && other.ID == t.ID }
	if t != nil && !isSame(c.before.Trial) {
		c.trials = append(slices.DeleteFunc(c.trials, isSame), t)
	}
}

func (c *contest) hasVerdict(verdict releaseobject.Verdict) bool {
	return slices.ContainsFunc(c.trials, func(t *releaseobject.Trial) bool { return t.Verdict == verdict })
}

// awaitBuild waits until the shop is open, and each running service that the contest moves has a build.
func (s *shop) awaitBuild(c *contest, build string) {
	s.await(fmt.Sprintf("the shop is open and runs %s (rule 14)", build), func() string {
		for _, i := range s.runningIn(shopName) {
			if c.moves(i.service) && i.version["image"] != build {
				return "it runs " + i.String()
			}
			if !i.isOpen() {
				return i.String() + " is closed"
			}
		}
		return ""
	})
}

// checkContest checks a contest that has ended.
func (s *shop) checkContest(c *contest) {
	if c.operation != dataUndo && c.rival != revertsData {
		s.checkAcknowledged(c.acknowledged)
		s.checkJob(c.job, false)
	}
	if build := c.finalBuild(); build != "" {
		s.awaitBuild(c, build)
	}

	wasUpdated := c.hasVerdict(releaseobject.VerdictPassed) // a trial is refused if an unlisted service shares its image
	if c.rival == revertsData && s.layout.hasDirectories() && wasUpdated {
		s.checkUndoneUpdate(c)
	}

	s.checkContestedTrials(c)
	if c.rival.writes && c.enclosed && c.second.code == 0 {
		s.fail("rule 16: a direct write has succeeded during %s:\n%s", c.operation, c.second.output)
	}
	if c.rival == appliesUnchanged && c.sharesTag() {
		s.checkUnchangedApply(c)
	}
}

// finalBuild returns the build that must run after the contest, or "" if the rules leave that open.
func (c *contest) finalBuild() string {
	switch {
	case c.rivalRequestsBuild(), c.rival.bringsBuild, c.operation == repairedTag:
		return ""
	case c.operation.isTried() && !c.hasVerdict(releaseobject.VerdictPassed):
		return c.older
	case c.flaw != goodVersion:
		return ""
	case c.operation.isTried():
		return c.newer
	case c.first.code != 0:
		return ""
	case c.operation.isUndo():
		return c.older
	}
	return c.newer
}

func (s *shop) checkContestedTrials(c *contest) {
	for _, t := range c.trials {
		s.note("the verdict is %q: %+v", t.Verdict, t.Problem)
		blamed := t.Verdict == releaseobject.VerdictFailed || t.Verdict == releaseobject.VerdictInconclusive
		if blamed && c.flaw == goodVersion {
			s.fail("rule 13: the good build %s has the verdict %q", c.newer, t.Verdict)
		}

		aborted := c.rival == abortsTrial && c.guard == t.ID && (c.abortable || c.second.code == 0)
		if aborted && t.Verdict == releaseobject.VerdictPassed {
			s.fail("rule 16: the trial has passed after an abort:\n%s", c.second.output)
		}
	}

	splitsTag := c.mailer.isUnlisted() && c.sharesTag() && !c.operation.isAutomatic()
	switch {
	case c.operation == repairedTag:
		if len(c.trials) > 0 && !c.rivalRequestsBuild() {
			s.fail("rule 17: a partly applied release has had an automatic update")
		}
	case !c.operation.isTried(), c.early, splitsTag:
	case len(c.trials) == 0:
		s.fail("%s has not begun", c.operation)
	}
}

// checkUnchangedApply checks that the rival's apply has had no effect.
func (s *shop) checkUnchangedApply(c *contest) {
	if c.operation == plainRelease && c.flaw != goodVersion {
		return // the apply continues the failed release
	}
	if c.hasVerdict(releaseobject.VerdictAborted) {
		s.fail("rule 15: an unchanged apply has aborted the trial")
	}
	if c.second.code != 0 {
		s.fail("rule 15: an unchanged apply has exit code %d:\n%s", c.second.code, c.second.output)
	}

	// The operation itself starts each replica at most once with each build, and the database with both.
	// A second run starts each again.
	running := s.runningIn(shopName)
	for _, i := range running {
		isOther := func(other *instance) bool {
			return other.service != i.service || other.version["image"] != i.version["image"]
		}
		starts := len(slices.DeleteFunc(s.startedInStep(), isOther))
		allowed := len(slices.DeleteFunc(slices.Clone(running), isOther))
		if i.service == shopDB && c.flaw != goodVersion {
			allowed++
		}
		if slices.ContainsFunc(c.trials, (*releaseobject.Trial).Repeated) {
			allowed *= 2
		}
		if starts > allowed {
			s.fail("rule 15: %s was started %d times, want at most %d", i, starts, allowed)
		}
	}
}

// checkUndoneUpdate checks the rival's undo with data after a trial that has passed.
func (s *shop) checkUndoneUpdate(c *contest) {
	if c.second.code != 0 {
		s.fail("rule 7: the undo has exit code %d:\n%s", c.second.code, c.second.output)
	}
	if schema := s.schema(); slices.Contains(schema, c.mark()) {
		s.fail("rule 7: the undo has kept the writes of %s: %q", c.newer, schema)
	}
	s.checkAcknowledged(s.step.before.minUploads)
}
