package agenttest

import (
	"slices"
	"time"

	releaseobject "github.com/skein-dev/skein/agent/object/release"
)

var (
	whileResetting      = moment{name: "resetting", phase: releaseobject.TrialResetting}
	whileReverting      = moment{name: "reverting", phase: releaseobject.TrialResetting, stopped: true}
	whileRepeating      = moment{name: "repeating", phase: releaseobject.TrialRepeating}
	whileMigratingAgain = moment{name: "migrating again", phase: releaseobject.TrialRepeating, running: shopMigrate}
	whileJudgingAgain   = moment{name: "judging again", phase: releaseobject.TrialRepeating, running: shopWeb}

	// repeatMoments follow a rehearsal that has passed.
	repeatMoments = []moment{whileResetting, whileReverting, whileRepeating, whileMigratingAgain, whileJudgingAgain}
)

// A lateFlaw breaks one service of a build, but only while that has outgoing traffic. No rehearsal shows it.
type lateFlaw struct{ build, service string }

func (s *shop) hasLateFlaw(i *instance) bool {
	flaw := s.lateFlaw.Load()
	return flaw != nil && *flaw == lateFlaw{i.version["image"], i.service} && i.canCall()
}

// useLateFlaw gives the checkout a new image that fails only with outgoing traffic.
func (s *shop) useLateFlaw(service string) {
	s.source.App = s.newTag("app", goodVersion)
	s.note("it breaks %s once that has outgoing traffic", service)
	s.lateFlaw.Store(&lateFlaw{s.latestBuild(), service})
}

// randomRehearsal is randomTrial for a layout that rehearses.
func (s *shop) randomRehearsal() {
	if s.current.mayFail() {
		s.repair()
		s.apply(s.owner, noMishap)
	}

	flags := s.randomEdits()
	s.repair()
	s.source.Color = s.unique()
	s.editFile("worker.conf", goodVersion)
	s.source.Unisolated = s.chance(10)
	if s.source.Unisolated && s.layout.hasDirectories() {
		s.applyWithoutTrial(flags...)
		return
	}
	if !s.layout.hasDirectories() {
		s.source.Unisolated = s.chance(35)
	}

	at := pickOne(s.random, s.drawTriedImage()...)
	m := pickOne(s.random, noMishap, noMishap, lostClient, ctrlC, killedLeader, lostLeader, lostWorker, lostDatabase)
	s.beginRandomTrial(m, at, flags...)
	if s.awaitTrial().IsStuck() {
		s.leaveFailedSecondRun()
	}
	if s.endTrial().Verdict == releaseobject.VerdictPassed {
		s.applyUnchanged()
	}
}

// drawTriedImage may change the application's image. It returns the moments that its trial has.
func (s *shop) drawTriedImage() []moment {
	service := pickOne(s.random, shopMigrate, shopWeb, shopWorker)
	switch n := s.random.IntN(100); {
	case n < 25:
		s.source.App = s.newTag("app", flawMark+service)
		return trialMoments
	case n < 45:
		s.useLateFlaw(service)
	case n < 85:
		s.source.App = s.newTag("app", goodVersion)
	}

	moments := slices.DeleteFunc(slices.Clone(trialMoments), moment.followsVerdict)
	if s.source.Unisolated {
		return moments
	}
	return append(moments, slices.Repeat(repeatMoments, 3)...)
}

// leaveFailedSecondRun applies a fix, or removes the cause of the failure.
func (s *shop) leaveFailedSecondRun() {
	flaw := s.lateFlaw.Load()
	if flaw == nil {
		return // awaitTrial has reported this
	}

	s.pass(pickOne(s.random, 0, 10*time.Second))
	if flaw.service == shopMigrate || s.chance(50) {
		s.applyFix()
		return
	}

	s.note("the cause of the failure disappears")
	s.step.trial.recovers = true
	s.lateFlaw.Store(nil)
}

// applyWithoutTrial requests a trial that must be an ordinary release.
func (s *shop) applyWithoutTrial(flags ...string) {
	earlier := s.storedTrial().ID
	s.source.App = s.newTag("app", s.randomFlaw(shopWeb, shopWorker))
	s.apply(s.randomUser(), noMishap, append(flags, "--trial")...)
	if s.storedTrial().ID != earlier {
		s.fail("rule 18: directories have had a trial without isolation")
	}
}

// applyUnchanged applies the checkout that has just passed its trial.
func (s *shop) applyUnchanged() {
	if s.violated() {
		return
	}

	s.apply(s.owner, noMishap)
	if started := s.startedInStep(); len(started) > 0 {
		s.fail("rule 15: an unchanged apply has started %s", started)
	}
}

// randomStepBetweenRehearsals is randomStep, with fewer kinds of steps if the shop has directories.
func (s *shop) randomStepBetweenRehearsals() {
	switch n := s.random.IntN(100); {
	case n < 45 && len(s.releases) > 1:
		s.randomUndo()
	case !s.layout.hasDirectories():
		s.randomStep()
	case n < 85:
		flags := s.randomEdits()
		s.apply(s.randomUser(), noMishap, flags...)
	default:
		s.scale()
	}
}
