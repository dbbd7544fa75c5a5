package agenttest

import (
	"maps"
	"slices"
	"strings"

	releaseobject "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/runtime/container"
)

// A trialRun identifies one start of all services in a trial. It is the zero value outside of trials.
type trialRun struct {
	id    string
	phase releaseobject.TrialPhase
}

func runOf(t *releaseobject.Trial) trialRun {
	if !t.Active() || t.In(releaseobject.TrialPreparing, releaseobject.TrialHolding, releaseobject.TrialStopping) {
		return trialRun{}
	}
	return trialRun{t.ID, t.Phase}
}

// isDiscardable reports whether the writes of a new version may still have to be discarded.
func (r trialRun) isDiscardable() bool {
	phases := []releaseobject.TrialPhase{releaseobject.TrialStarting, releaseobject.TrialResetting, releaseobject.TrialUndoing}
	return slices.Contains(phases, r.phase)
}

// sharesDataWith allows for a container of the first run that starts just after the end of that phase.
func (r trialRun) sharesDataWith(other trialRun) bool {
	return r.id == other.id && r.isDiscardable() == other.isDiscardable()
}

// A trialWatch has what the rules for rehearsals remember about the latest trial.
type trialWatch struct {
	id        string
	untouched version // the directories when the first run began; nil until then
	repeated  bool    // the point of no return has been stored
}

// firstRunFile has the ID of the latest trial whose first run has written to a service's data.
const firstRunFile = "first-run"

// checkStorageAtStart checks the mounts of a starting container, and lets a first run change its data.
func (s *shop) checkStorageAtStart(i *instance) {
	s.checkOverlay(i, i.run)
	dir := i.dataDir()
	switch {
	case dir == "", i.run.id == "":
	case i.run.isDiscardable():
		s.writeText(dir, firstRunFile, i.run.id)
	case s.readText(dir, firstRunFile) == i.run.id:
		s.fail("rule 20: %s finds the writes of the first run while the trial is %s", i, i.run.phase)
	}

	needsNetwork := i.run.phase == releaseobject.TrialRepeating || i.run.phase == releaseobject.TrialRecovering
	if needsNetwork && !i.canCall() {
		s.fail("rule 22: %s starts without outgoing traffic while the trial is %s", i, i.run.phase)
	}
}

// checkOverlay checks that a container has an overlay exactly while its writes can be discarded.
func (s *shop) checkOverlay(i *instance, run trialRun) {
	mayHaveOverlay := run.isDiscardable() && !i.isExposed()
	for _, mount := range i.spec.Mounts {
		if !mayHaveOverlay && isWithin(mount.Source, s.disks[i.machine].layers) {
			s.fail("rule 19: %s has an overlay at %s outside a closed run", i, mount.Target)
		}
		if run.isDiscardable() && !isReadOnly(mount) && s.isRealDirectory(i.machine, mount.Source) {
			s.fail("rule 19: %s has no overlay at %s while the trial is %s", i, mount.Target, run.phase)
		}
	}
}

func isReadOnly(mount container.Mount) bool { return slices.Contains(mount.Options, "ro") }

// watchRehearsal checks the rules that hold throughout any trial, whichever step has begun it.
func (s *shop) watchRehearsal(running []*instance) {
	t := s.storedTrial()
	if t.ID != s.watch.id {
		s.watch = trialWatch{id: t.ID}
	}

	for _, i := range running {
		s.checkOverlay(i, runOf(t))
	}
	if runOf(t).isDiscardable() {
		s.checkUntouched()
	}
	if t.In(releaseobject.TrialStarting, releaseobject.TrialResetting, releaseobject.TrialRepeating) && s.hasVisitors(running) {
		s.fail("rule 21: visitors reach the shop while the trial is %s", t.Phase)
	}

	if s.watch.repeated && !t.Repeated() {
		s.fail("rule 21: the trial is %s after its point of no return", t.Phase)
	}
	s.watch.repeated = t.Repeated()
}

// checkUntouched checks that the directories are as the earlier version has left them.
func (s *shop) checkUntouched() {
	files := version{}
	for _, claim := range []string{"db", "uploads"} {
		if s.layout.kindOf(claim) != inMirroredVolume {
			maps.Copy(files, s.machines[0].readMount(container.Mount{Source: s.volume(claim).dir, Target: claim}))
		}
	}

	if s.watch.untouched == nil {
		s.watch.untouched = files
	}
	if !maps.Equal(files, s.watch.untouched) {
		s.fail("rule 18: the real data has changed before the point of no return, from %s to %s", s.watch.untouched, files)
	}
}

// leftOverlay names a node that has not discarded an overlay, or returns "".
func (s *shop) leftOverlay() string {
	for m, disk := range s.disks {
		if len(disk.overlayIDs()) > 0 {
			return m.Name + " keeps an overlay (rule 19)"
		}
	}
	return ""
}

// checkRuns checks that a trial that has passed has the effects of one run with outgoing traffic.
func (s *shop) checkRuns(stored *releaseobject.Trial) {
	t := s.step.trial
	mustRepeat := s.layout.rehearses() && !t.unisolated
	if stored.Repeated() != mustRepeat && t.mishap != lostSnapshot {
		s.fail("rule 20: the trial has passed while it was %s", stored.Phase)
	}
	if len(s.step.submissions) > 1 {
		return // a later release has had its own migration
	}

	var effects int
	for _, line := range s.schema() {
		if strings.HasPrefix(line, begunBy) && !slices.Contains(s.step.before.schema, line) {
			effects++
		}
	}
	allowed := []int{0}
	if s.hasStarted(shopMigrate) {
		allowed = []int{1}
	}
	if s.hasStarted(shopMigrate) && s.mayHaveLostMigration() {
		allowed = append(allowed, 2, 3) // its replacement may start before the database
	}
	if !slices.Contains(allowed, effects) {
		s.fail("rule 20: the database has the effects of %d migrations: %q", effects, s.schema())
	}
}

// mayHaveLostMigration reports whether the mishap may have stopped the second run's migration, or hidden
// its result. On a single node, a container outlives its agent.
func (s *shop) mayHaveLostMigration() bool {
	t := s.step.trial
	if t.mishap == killedLeader && len(s.machines) == 1 {
		return false
	}
	return t.mishap.hitsNode() && !t.migratedBeforeMishap
}

// checkJob checks that the job that was queued before an operation is delivered once, or still queued.
func (s *shop) checkJob(job string, mayRepeat bool) {
	if job == "" {
		return
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	count := s.delivered[job]
	if s.readText(s.volume("uploads").dir, queueFile) == job {
		count++
	}

	if count == 0 {
		s.fail("rule 22: the worker has lost %s", job)
	}
	if count > 1 && !mayRepeat {
		s.fail("rule 22: the worker delivers %s %d times", job, count)
	}
}
