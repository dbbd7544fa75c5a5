package agenttest

import (
	"maps"
	"path/filepath"
	"slices"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/object"
	releaseobject "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

// A trialStep is the part of a step that only "apply --trial" has.
type trialStep struct {
	*submission
	old        lineup
	mark       string // the line that the new version adds to the schema
	earlierID  string // of the trial before this one
	messages   int    // the number of notifications before this step
	unisolated bool
	job        string // that the worker had queued

	acknowledged volumetest.Data
	undo         *submission // the cluster's own, if any
	recovers     bool        // the cause of the second run's failure has disappeared
	// migratedBeforeMishap is true if the second run had started the dependents of its migration by then.
	migratedBeforeMishap bool

	// These fields are guarded by the shop's mu.
	exposed   *instance // has had the new version and a way to the outside
	overruled bool      // a user has requested the old code on the new data
}

// A moment is a point in an operation at which a mishap can occur, or a rival can begin.
type moment struct {
	name    string
	phase   releaseobject.TrialPhase
	undo    releaseobject.UndoPhase
	running string // a service that must have started, in phase if that is set
	stopped bool   // no container runs
}

var (
	whilePreparing  = moment{name: "preparing", phase: releaseobject.TrialPreparing}
	whileStopping   = moment{name: "stopping", phase: releaseobject.TrialStopping}
	whileMigrating  = moment{name: "migrating", phase: releaseobject.TrialStarting, running: shopMigrate}
	whileJudging    = moment{name: "judging", phase: releaseobject.TrialStarting, running: shopWeb}
	whileUndoing    = moment{name: "undoing", phase: releaseobject.TrialUndoing}
	whileRecovering = moment{name: "recovering", phase: releaseobject.TrialRecovering}

	trialMoments = []moment{
		whilePreparing,
		{name: "holding", phase: releaseobject.TrialHolding},
		whileStopping,
		{name: "closing", phase: releaseobject.TrialClosing},
		{name: "saving", phase: releaseobject.TrialSaving},
		{name: "starting", phase: releaseobject.TrialStarting},
		whileMigrating, whileJudging, whileUndoing, whileRecovering,
	}
)

func (m moment) followsVerdict() bool { return m == whileUndoing || m == whileRecovering }

// scale shortens a random delay after a moment of the reset or the second run, which do not settle.
func (m moment) scale(delay time.Duration) time.Duration {
	if slices.Contains(repeatMoments, m) {
		return delay / 5
	}
	return delay
}

// These mishaps occur only in trials.
const (
	lostDatabase mishap = "the database's node loses power"
	lostWorker   mishap = "the worker's node loses power"
	lostSnapshot mishap = "the database loses its newest snapshot"
	fillingDisk  mishap = "the disks fill up"
	deafRouter   mishap = "a router accepts no configuration"
)

// randomTrial tries some edits, half of which have a flaw.
func (s *shop) randomTrial() {
	flags := s.randomEdits()
	s.source.Color = s.unique()
	if s.chance(40) {
		s.source.App = s.newTag("app", flawMark+pickOne(s.random, shopMigrate, shopWeb, shopWorker))
	}
	if s.current.mayFail() {
		s.mustRefuse("a trial needs a healthy project", s.owner, s.applyArgs(s.owner, s.source, "--trial")...)
		return
	}

	m := pickOne(s.random, noMishap, noMishap, lostClient, ctrlC, killedLeader, lostLeader, lostDatabase, lostSnapshot)
	at := pickOne(s.random, trialMoments...)
	if m == lostSnapshot {
		at = whileMigrating
	}
	s.beginRandomTrial(m, at, flags...)
	if s.awaitTrial().IsStuck() {
		s.applyFix()
	}
	s.endTrial()
}

// beginRandomTrial begins a trial, and causes its mishap at a moment or soon after.
func (s *shop) beginRandomTrial(m mishap, at moment, flags ...string) {
	delay := pickOne(s.random, 0, time.Duration(s.random.IntN(800))*time.Millisecond)
	outage := pickOne(s.random, time.Second, 8*time.Second, 20*time.Second)

	s.beginTrial(s.randomUser(), m, flags...)
	if m != noMishap && s.reach(at) {
		s.pass(at.scale(delay))
		s.disturbTrial(outage)
	}
}

// beginTrial starts a step that tries the present checkout.
func (s *shop) beginTrial(user shopUser, m mishap, flags ...string) *command {
	if s.storedTrial().ID == "" {
		s.addWebhook(time.Second)
	}

	s.begin(&step{mishap: m})
	t := &trialStep{
		submission:   s.expectApply(m, flags),
		old:          s.current,
		mark:         "written in trial " + s.unique(),
		earlierID:    s.storedTrial().ID,
		messages:     len(s.webhook.received()),
		unisolated:   s.source.Unisolated,
		job:          s.queueJob(),
		acknowledged: s.step.before.minUploads,
	}
	t.isTrial = true

	s.mu.Lock()
	s.step.trial = t
	s.mu.Unlock()

	t.cmd = s.launch(user, s.applyArgs(user, s.source, append(flags, "--trial")...)...)
	return t.cmd
}

// storedTrial returns the shop's latest trial, or the zero value. The API shows its phases too late
// for timing a mishap.
func (s *shop) storedTrial() *releaseobject.Trial {
	return s.trialOf(shopName)
}

func (s *shop) trialOf(project string) *releaseobject.Trial {
	row, exists := s.stores.latest().Get(object.ProjectHistoryKey(project))
	if !exists {
		return &releaseobject.Trial{}
	}

	h, err := read[releaseobject.History](row)
	if err != nil || h.Trial == nil {
		return &releaseobject.Trial{}
	}
	return h.Trial
}

// currentTrial returns the step's trial, or nil if the cluster has not accepted it.
func (s *shop) currentTrial() *releaseobject.Trial {
	if t := s.storedTrial(); t.ID != s.step.trial.earlierID {
		return t
	}
	return nil
}

// commitTime gives each phase a duration, which is longer than a request of the CLI takes.
const commitTime = 4 * clientLag

// reach lets time pass until a moment of the trial. It returns false if the trial has no such moment.
func (s *shop) reach(at moment) bool {
	reached := s.stepUntil(s.step.trial.cmd.exited, func() bool { return s.hasContainersOf(at) && s.currentTrial().In(at.phase) })
	if reached {
		s.note("the trial is %s", at.name)
	}
	return reached
}

// hasStarted reports whether the step has started a service.
func (s *shop) hasStarted(service string) bool {
	return slices.ContainsFunc(s.startedInStep(), isOf(service))
}

// hasContainersOf reports whether the step has started or stopped the containers that a moment needs.
func (s *shop) hasContainersOf(at moment) bool {
	if at.stopped {
		return len(s.runningIn(shopName)) == 0
	}
	return at.running == "" || slices.ContainsFunc(s.startedInStep(), func(i *instance) bool {
		return i.service == at.running && i.run.phase == at.phase
	})
}

// stepUntil tests two conditions after each change of the history. It reports whether reached held first.
func (s *shop) stepUntil(over, reached func() bool) bool {
	watch := s.leader().proc.current().Consensus().Store().Changed(state.Selector{Kind: releaseobject.KindHistory})
	defer watch.Close()
	for _, m := range s.machines {
		m.disk.Slow(commitTime)
	}
	defer s.heal()

	for end := time.Now().Add(convergeTimeout); time.Now().Before(end) && !over(); {
		select {
		case <-watch.C():
		case <-time.After(shopTick):
		}
		synctest.Wait()
		s.visit()

		if reached() {
			return true
		}
	}
	return false
}

// disturbTrial causes the step's mishap. A fault lasts for the outage, or until the trial ends.
func (s *shop) disturbTrial(outage time.Duration) {
	s.note("%s", s.step.mishap)
	cmd := s.step.trial.cmd
	victim := s.leader()
	s.step.trial.migratedBeforeMishap = s.hasContainersOf(whileJudgingAgain)

	switch s.step.mishap {
	case lostClient:
		s.net.PowerOff(cmd.host)
		cmd.interrupt()
	case ctrlC:
		cmd.interrupt()
	case lostSnapshot:
		s.dropSnapshot(shopName, "db")
	case killedLeader:
		s.Kill(victim)
	case lostLeader:
		s.cutPower(victim)
	case lostDatabase:
		victim = s.databaseMachine()
		s.cutPower(victim)
	case lostWorker:
		victim = s.latestOf(shopWorker).machine
		s.cutPower(victim)
	default:
		s.fail("the test itself must cause this mishap")
	}
	if !s.step.mishap.hitsNode() {
		return
	}

	for end := time.Now().Add(outage); time.Now().Before(end) && s.currentTrial().Active() && !s.violated(); {
		s.pass(shopTick)
	}
	s.note("%s returns", victim.Name)
	s.Start(victim)
}

func (s *shop) databaseMachine() *Machine {
	if s.layout.DB != inMirroredVolume {
		return s.latestOf(shopDB).machine
	}

	record := object.MirrorOf(s.stores.latest(), filepath.Base(s.volume("db").dir)).Record
	return s.machines[slices.IndexFunc(s.machines, func(m *Machine) bool { return m.Name == record.PrimaryNode() })]
}

// dropSnapshot removes the newest snapshot from all copies of a volume.
func (s *shop) dropSnapshot(namespace, claim string) {
	s.mirrors.mu.Lock()
	defer s.mirrors.mu.Unlock()
	for _, local := range s.mirrors.ofClaim(namespace + "/" + claim).copies {
		if n := len(local.snapshots); n > 0 {
			local.deleteSnapshot(local.snapshots[n-1].ID)
		}
	}
	s.mirrors.wakeAll()
}

// awaitTrial waits until the trial has ended, or a notification has called for help.
func (s *shop) awaitTrial() *releaseobject.Trial {
	s.await("the shop opens or is reported as closed (rule 12)", func() string {
		t := s.currentTrial()
		switch {
		case t == nil && !s.step.trial.cmd.exited():
			return "the trial has not begun"
		case t.In(releaseobject.TrialRepeating) && s.lateFlaw.Load() == nil:
			return "a good version does not finish its second run (rule 21): " + t.Activity()
		case t.Active() && !s.reportedClosed():
			return "its state is: " + t.Activity()
		}
		return ""
	})

	if s.currentTrial() == nil {
		s.fail("the trial was refused:\n%s", s.finish(s.step.trial.cmd).output)
	}
	t := s.storedTrial()
	if t.Active() && !t.Repeated() && s.step.mishap != lostSnapshot {
		s.fail("the shop has its snapshot, but %s", t.Activity())
	}
	return t
}

// applyFix adds a plain apply of a new, working version to the step.
func (s *shop) applyFix() {
	s.repair()
	s.source.App = s.newTag("app", "")
	fix := s.expectApply(noMishap, nil)
	fix.cmd = s.launch(s.ci, s.applyArgs(s.ci, s.source)...)
	s.finish(fix.cmd)
}

// endTrial is end for a step with a trial.
func (s *shop) endTrial() *releaseobject.Trial {
	stored := s.awaitTrial()
	s.note("the verdict is %q: %+v", stored.Verdict, stored.Problem)

	t := s.step.trial
	t.unrecorded = stored.Number == 0
	if stored.Undone {
		t.undo = &submission{cmd: t.cmd, desired: maps.Clone(t.old), target: s.releases[0].GetNumber(), endsTrial: true}
		s.mu.Lock()
		s.step.submissions = slices.Insert(s.step.submissions, 1, t.undo)
		s.mu.Unlock()
	}
	s.end()
	s.lateFlaw.Store(nil)
	return stored
}
