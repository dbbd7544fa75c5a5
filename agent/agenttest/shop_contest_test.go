package agenttest

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"time"

	"github.com/skein-dev/skein/agent/object"
	releaseobject "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/runtime/volume/volumetest"
)

// A contest is a step in which a second user, the rival, runs a command during an operation. Its result
// depends on the timing, so the model checks only invariants, and predicts no later step either.
type contest struct {
	operation operation
	flaw      string // of the newer build
	editsTag  bool   // the newer build has another tag; otherwise the tag moves
	mailer    mailerRole
	rival     *rival
	at        moment
	delay     time.Duration // after that moment

	// The remaining fields record the run.
	older, newer string   // builds of the application
	file         checkout // from before the operation
	before       *releaseobject.History
	first        *command // nil for an automatic update
	second       *command // the rival's
	acknowledged volumetest.Data
	job          string                 // that the worker had queued
	trials       []*releaseobject.Trial // the latest state of each
	early        bool                   // the rival has begun before the cluster accepted the operation
	guard        string                 // see guardOf; as of the rival's start
	enclosed     bool                   // the rival has exited under the same guard
	abortable    bool                   // and before the point of no return

	// These fields are guarded by the shop's mu.
	requested bool // the rival has requested one of the two builds
	overruled bool // that request may have taken effect
}

// An operation moves the shop from the older build to the newer one, or back if it is an undo.
type operation string

const (
	plainRelease   operation = "a release"
	watchedTrial   operation = "a trial"
	unwatchedTrial operation = "a trial without a client"
	autoUpdate     operation = "an automatic update"
	repairedTag    operation = "a new image after a partly applied release"
	plainUndo      operation = "an undo"
	dataUndo       operation = "an undo with data"
)

func (o operation) isUndo() bool      { return o == plainUndo || o == dataUndo }
func (o operation) isAutomatic() bool { return o == autoUpdate || o == repairedTag }
func (o operation) isTried() bool     { return o == watchedTrial || o == unwatchedTrial || o.isAutomatic() }

// A mailerRole is how the mailer relates to the file that the users apply.
type mailerRole string

const (
	noMailer       mailerRole = ""
	listedMailer   mailerRole = "listed"
	profiledMailer mailerRole = "in another profile"
	orphanedMailer mailerRole = "orphaned"
)

func (r mailerRole) isUnlisted() bool { return r == profiledMailer || r == orphanedMailer }

var (
	whenRequested = moment{name: "requested"}
	whenAccepted  = moment{name: "accepted"}
	whenOver      = moment{name: "over"}

	releaseMoments = []moment{whenAccepted, {name: "migrating", running: shopMigrate}, {name: "rolling out", running: shopWeb}}
	undoMoments    = []moment{
		{name: "stopping", undo: releaseobject.UndoStopping},
		{name: "reverting", undo: releaseobject.UndoReverting},
		{name: "restoring", undo: releaseobject.UndoRestoring},
		{name: "starting", running: shopDB},
		{name: "rolling out", running: shopWeb},
	}
)

// moments returns the moments at which the rival can begin.
func (c *contest) moments() []moment {
	moments := []moment{whenRequested, whenOver}
	switch {
	case c.operation == dataUndo:
		moments = append(moments, undoMoments...)
	case c.operation == repairedTag:
	case c.operation.isTried():
		// The new version runs for most of a real trial.
		moments = slices.Concat(moments, trialMoments, slices.Repeat([]moment{whileJudging}, 5))
	default:
		moments = append(moments, releaseMoments...)
	}
	return slices.DeleteFunc(moments, func(m moment) bool { return m.followsVerdict() && c.flaw == goodVersion })
}

func drawContest(random *rand.Rand, l layout) *contest {
	c := &contest{
		operation: pickOne(random, plainRelease, plainRelease, watchedTrial, watchedTrial, unwatchedTrial,
			autoUpdate, autoUpdate, autoUpdate, repairedTag, plainUndo, dataUndo, dataUndo),
		mailer: pickOne(random, noMailer, noMailer, noMailer, listedMailer, profiledMailer, orphanedMailer),
		rival:  drawRival(random),
		delay:  pickOne(random, 0, time.Duration(random.IntN(800))*time.Millisecond),
	}
	if l.rehearses() {
		c.operation = pickOne(random, watchedTrial, unwatchedTrial, autoUpdate)
	}
	c.editsTag = !c.operation.isAutomatic() && random.IntN(100) < 30

	services := []string{shopMigrate, shopWeb, shopWeb, shopWorker}
	if c.operation == autoUpdate && c.mailer != noMailer {
		services = append(services, shopMailer, shopMailer)
	}
	switch {
	case c.operation == repairedTag:
		c.flaw = flawMark + pickOne(random, shopMigrate, shopMigrate, shopWeb, shopWorker)
	case !c.operation.isUndo():
		c.flaw = pickOne(random, goodVersion, flawMark+pickOne(random, services...))
	}

	c.at = pickOne(random, c.moments()...)
	if l.rehearses() && random.IntN(100) < 55 {
		c.flaw = goodVersion
		c.at = pickOne(random, repeatMoments...)
	}
	if l.hasDirectories() {
		c.adaptToDirectories(random)
	}
	return c
}

// adaptToDirectories turns some contests into undos with data. It allows those only after a new image,
// because any other release saves only the mirrored part of the data.
func (c *contest) adaptToDirectories(random *rand.Rand) {
	if c.rival == revertsData {
		c.rival = abortsTrial
	}

	switch n := random.IntN(100); {
	case n < 15:
		c.flaw = goodVersion
		c.rival = revertsData
		c.at = whenOver
	case n < 30:
		c.flaw = goodVersion
		c.operation = dataUndo
		c.at = pickOne(random, undoMoments...)
	}
}

func (s *shop) runContest(c *contest) {
	s.note("contest: %s (mailer %q); when it is %s, the rival %s", c.operation, c.mailer, c.at.name, c.rival.name)
	for _, stage := range []func(*contest){s.prepareContest, s.beginOperation, s.launchRival, s.awaitContest, s.checkContest} {
		if !s.violated() {
			stage(c)
		}
	}
}

// prepareContest deploys the older build. That must work whatever an earlier contest has left behind.
func (s *shop) prepareContest(c *contest) {
	previous := s.step.contest
	if previous != nil {
		s.source.App = s.newTag("app", goodVersion)
	}
	s.begin(&step{contest: &contest{}, migrationTime: shopTick})

	// After an abort, the next update would wait for a day. Turning updates off resets that.
	if s.source.Updates && c.operation.isAutomatic() && previous.hasVerdict(releaseobject.VerdictAborted) {
		s.source.Updates = false
		s.mustRun(s.owner, s.applyArgs(s.owner, s.source, "--force")...)
	}

	s.source.Updates = c.operation.isAutomatic()
	s.source.Mailer = c.mailer != noMailer
	s.source.Profile = c.mailer == profiledMailer
	s.source.Orphans = false
	s.mustRun(s.owner, s.applyArgs(s.owner, s.source, "--force", "--profile", "mail")...)

	if c.mailer.isUnlisted() {
		if c.editsTag && c.operation.isTried() { // a trial is refused if the mailer shares the older tag
			s.source.App = s.newTag("app", goodVersion)
		}
		s.source.Orphans = true
		s.source.Mailer = c.mailer == profiledMailer
		s.mustRun(s.owner, s.applyArgs(s.owner, s.source)...)
	}

	c.older = s.latestBuild()
	s.awaitBuild(c, c.older)
	if c.rival == startsService {
		s.mustRun(s.owner, scaleArgs(c.target(), 0)...)
	}
}

func (s *shop) latestBuild() string {
	builds := s.registry.history(s.source.App)
	return builds[len(builds)-1]
}

// publishNewer pushes the newer build, and returns the apply that installs it.
func (s *shop) publishNewer(c *contest) (args []string) {
	if c.editsTag {
		s.source.App = s.newTag("app", c.flaw)
	} else {
		s.moveTag(c.flaw)
	}
	c.newer = s.latestBuild()
	return s.applyArgs(s.owner, s.source, "--pull")
}

// failPartly applies a new tag with the contest's flaw. The next build of that tag works.
func (s *shop) failPartly(c *contest) {
	s.source.App = s.newTag("app", c.flaw)
	c.flaw = goodVersion
	if cmd := s.finish(s.launch(s.owner, s.applyArgs(s.owner, s.source)...)); cmd.code == 0 {
		s.fail("rule 5: a broken release has exit code 0:\n%s", cmd.output)
	}
}

func (s *shop) beginOperation(c *contest) {
	if c.operation == repairedTag {
		s.failPartly(c)
	}
	c.file = s.source.clone()
	args := s.publishNewer(c)

	if c.operation.isUndo() {
		target := strconv.FormatInt(s.storedHistory().Head().Number, 10)
		s.mustRun(s.owner, args...)
		s.awaitBuild(c, c.newer)
		s.addToSchema(s.volume("db").dir, c.mark())
		c.file = s.source.clone()
		args = []string{"rollout", "undo", "-n", shopName, "--yes", "--to-revision", target}
	}

	c.before = s.storedHistory()
	c.acknowledged = s.volume("db").writes
	c.job = s.queueJob()
	s.begin(&step{contest: c})

	flags := map[operation][]string{watchedTrial: {"--trial"}, unwatchedTrial: {"--trial", "--no-wait"}, dataUndo: {"--data"}}
	if !c.operation.isAutomatic() {
		c.first = s.launch(s.owner, append(args, flags[c.operation]...)...)
	}
}

// storedHistory returns the shop's History. Contests use it for timing, and for the verdicts of trials.
func (s *shop) storedHistory() *releaseobject.History {
	h, err := object.ReadHistory(s.stores.latest(), object.ProjectHistoryKey(shopName))
	if err != nil {
		s.fail("read the history: %v", err)
		return &releaseobject.History{}
	}
	return h
}

func isBusy(h *releaseobject.History) bool {
	return h.Run.Active() || h.Undo != nil || h.Trial.Active()
}

// guardOf returns the ID of the trial or the undo with data that excludes direct writes now, or "".
func guardOf(h *releaseobject.History) string {
	switch {
	case h.Trial.Active():
		return h.Trial.ID
	case h.Undo != nil && h.Undo.WithData():
		return h.Undo.ID
	}
	return ""
}

// updateDelay is longer than the cluster needs to find a new image and begin its update.
const updateDelay = 3 * time.Second

// reachInContest lets time pass until the contest's moment, or until the operation is over.
func (s *shop) reachInContest(c *contest) {
	start := time.Now()
	over := func() bool {
		if c.first == nil {
			return !isBusy(s.storedHistory()) && time.Since(start) > updateDelay
		}
		return !isBusy(s.storedHistory()) && c.first.exited()
	}

	s.stepUntil(over, func() bool {
		h := s.storedHistory()
		switch {
		case c.at == whenOver, !s.hasContainersOf(c.at):
			return false
		case c.at.phase != "":
			return h.Trial.In(c.at.phase)
		case c.at.undo != "":
			return h.Undo != nil && h.Undo.Phase == c.at.undo
		}
		return isBusy(h)
	})
}

func (s *shop) launchRival(c *contest) {
	if c.at != whenRequested {
		s.reachInContest(c)
	}
	s.pass(c.at.scale(c.delay))

	h := s.storedHistory()
	c.early = c.at == whenRequested && !isBusy(h)
	c.guard = guardOf(h)

	s.mu.Lock()
	c.requested = c.rivalRequestsBuild()
	s.mu.Unlock()
	c.second = s.launch(s.ci, c.rival.args(s, c)...)
}

// awaitContest waits until both users and the cluster have finished.
func (s *shop) awaitContest(c *contest) {
	s.finish(c.second)
	if c.first != nil {
		s.finish(c.first)
	}

	quietTime := s.step.quietTime()
	if c.operation.isAutomatic() {
		quietTime = updateDelay
	}
	s.await("the operation ends (rule 12)", func() string {
		if !isBusy(s.storedHistory()) {
			s.pass(quietTime)
		}
		if isBusy(s.storedHistory()) {
			return "it is still in progress"
		}
		return s.leftOverlay()
	})
}
