package agenttest

import (
	"slices"
	"strings"
	"testing"
	"time"

	releaseobject "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

// These tests script the model's snapshots of directories, so its rules apply in addition to their own checks.

var (
	// onlyDirectories has no mirrored volume on a single node.
	onlyDirectories = layout{DB: inDirectoryVolume, Uploads: inHostDirectory, PlainFiles: true, Node: "n1"}
	// hostAndMirror needs a joint cut.
	hostAndMirror = layout{Uploads: inHostDirectory, Node: "n1"}
)

// keepLocalFiles withdraws the edit of inTriedShopWith, so that a trial reads the directories during its rehearsal.
func (s *shop) keepLocalFiles() {
	s.source.Files["worker.conf"] = s.current[shopWorker][0]["worker.conf"]
}

func TestDirectoriesReturnAfterLaterReleases(t *testing.T) {
	inTriedShopWith(t, oneNode, onlyDirectories, goodVersion, func(s *shop) {
		s.keepLocalFiles()
		s.eachStore(func(d *directoryStore) { d.readTime = 10 * time.Second }) // the second run must wait
		s.beginTrial(s.ci, noMishap)
		s.expectVerdict(releaseobject.VerdictPassed)
		s.applyVariable()
		if output := s.applyWithoutRoom(); !strings.Contains(output, "got no snapshot, so an undo of this release cannot return it") {
			s.fail("the release has not reported its lack of a snapshot:\n%s", output)
		}

		s.undoWithData(1, noMishap)
		s.undoWithData(4, noMishap)
	})
}

func TestUndoIsRefusedAfterDirectoriesLostTheirSnapshot(t *testing.T) {
	inTriedShopWith(t, oneNode, onlyDirectories, goodVersion, func(s *shop) {
		s.apply(s.owner, noMishap)
		s.eachStore(func(d *directoryStore) { clear(d.snapshots) })

		s.begin(&step{})
		cmd := s.finish(s.launch(s.owner, undoWithDataArgs(1)...))
		if cmd.code == 0 || !strings.Contains(cmd.output, "no longer has") {
			s.fail("got exit code %d, want a refusal that names the lost snapshot:\n%s", cmd.code, cmd.output)
		}
		if started := s.startedInStep(); len(started) > 0 {
			s.fail("rule 8: the refused undo has started %s", started)
		}
	})
}

// The present state cannot be set aside, so neither the directory nor the mirrored volume may return.
func TestUndoWithoutRoomChangesNoData(t *testing.T) {
	inTriedShopWith(t, oneNode, hostAndMirror, goodVersion, func(s *shop) {
		s.apply(s.owner, noMishap)
		s.eachStore(func(d *directoryStore) { d.full = true })

		s.begin(&step{revertsData: true})
		cmd := s.finish(s.launch(s.owner, undoWithDataArgs(1)...))
		if cmd.code == 0 || !strings.Contains(cmd.output, noRoom) {
			s.fail("got exit code %d, want a failure for lack of room:\n%s", cmd.code, cmd.output)
		}
		s.await("the newer version runs again", func() string {
			_, problem := s.observe(s.current)
			return problem
		})
		s.checkAcknowledged(s.step.before.minUploads)
	})
}

// A directoryCut is a power cut while the node with the uploads is in a phase.
type directoryCut struct {
	name   string
	seed   uint64
	layout layout
	mishap mishap
}

var directoryCuts = []directoryCut{
	{"only directories", oneNode, onlyDirectories, lostLeader},
	{"with a mirrored volume", oneNode, hostAndMirror, lostLeader},
	{"leader", threeNodes, layout{Uploads: inHostDirectory, Node: "n2"}, lostLeader},
	{"other node", threeNodes, layout{DB: inDirectoryVolume, Uploads: inHostDirectory, Node: "n2"}, lostWorker},
}

// forEachCut runs a subtest for each cluster and phase. Only the one named quick runs without the build tag
// long.
func forEachCut(t *testing.T, phases []directoryPhase, quick string, history func(s *shop, m mishap, at directoryPhase)) {
	t.Helper()
	t.Parallel()
	for _, cut := range directoryCuts {
		for _, at := range phases {
			name := cut.name + "," + string(at)
			if name != quick && testtier.Size(true, true, false) {
				continue
			}
			t.Run(name, func(t *testing.T) {
				inTriedShopWith(t, cut.seed, cut.layout, goodVersion, func(s *shop) { history(s, cut.mishap, at) })
			})
		}
	}
}

// cutPowerInPhase causes the step's mishap during a command, and then restarts the node.
func (s *shop) cutPowerInPhase(cmd *command, at directoryPhase) {
	victim := s.machine(s.layout.Node)
	store := s.disks[victim].snapshots
	if !s.stepUntil(cmd.exited, func() bool { return store.isIn(at) }) {
		s.fail("%s was never %s:\n%s", victim.Name, at, s.finish(cmd).output)
		return
	}

	if s.step.mishap == lostLeader {
		victim = s.leader()
	}
	s.note("%s loses power in the phase %q", victim.Name, at)
	s.cutPower(victim)
	s.pass(8 * time.Second)
	s.Start(victim)
}

var snapshotPhases = []directoryPhase{readingDirectories, runningHooks, readingChanges, syncingSnapshot, reportingSnapshot}

func TestSnapshotOfDirectoriesSurvivesPowerCut(t *testing.T) {
	forEachCut(t, snapshotPhases, "with a mirrored volume,reading changes", func(s *shop, m mishap, at directoryPhase) {
		s.begin(&step{mishap: m})
		r := s.expectApply(m, nil)
		r.cmd = s.launch(s.owner, s.applyArgs(s.owner, s.source)...)
		s.cutPowerInPhase(r.cmd, at)
		s.end()

		if r.release == nil { // the cut has preceded the request
			s.apply(s.owner, noMishap)
		}
		s.undoWithData(1, noMishap)
	})
}

func TestSnapshotOfDirectoriesInTrialSurvivesPowerCut(t *testing.T) {
	phases := []directoryPhase{readingDirectories, syncingSnapshot, reportingSnapshot}
	forEachCut(t, phases, "", func(s *shop, m mishap, at directoryPhase) {
		s.keepLocalFiles()
		s.cutPowerInPhase(s.beginTrial(s.ci, m), at)
		if s.endTrial().Verdict != releaseobject.VerdictPassed {
			s.beginTrial(s.ci, noMishap)
			s.expectVerdict(releaseobject.VerdictPassed)
		}
		s.undoWithData(s.releases[1].GetNumber(), noMishap)
	})
}

func TestRevertOfDirectoriesSurvivesPowerCut(t *testing.T) {
	phases := []directoryPhase{holdingDirectories, settingAside, reportingSetAside, writingFiles, reportingRevert}
	forEachCut(t, phases, "with a mirrored volume,writing", func(s *shop, m mishap, at directoryPhase) {
		s.apply(s.owner, noMishap)

		s.begin(&step{mishap: m, revertsData: true})
		r := s.expectUndo(m, 1)
		r.cmd = s.launch(s.owner, undoWithDataArgs(1)...)
		s.cutPowerInPhase(r.cmd, at)
		s.end()

		hasWritten := slices.Contains([]directoryPhase{writingFiles, reportingRevert}, at)
		if r.release == nil && hasWritten {
			s.fail("rule 24: the undo was canceled after it had changed files")
		}
		if r.release == nil {
			s.undoWithData(1, noMishap)
		}
		s.undoWithData(2, noMishap)
	})
}
