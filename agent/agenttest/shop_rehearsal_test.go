package agenttest

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/internal/delivery"
	releaseobject "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

// These tests script the model's rehearsals, so its rules apply in addition to their own checks.

// mixedLayout needs both an overlay and a revert.
var mixedLayout = layout{DB: inHostDirectory, Outgoing: true, Node: "n1"}

func TestRehearsalUndoesBadVersionAndRepeatsGoodOne(t *testing.T) {
	t.Parallel()
	for name, l := range map[string]layout{
		"no snapshots":     {DB: inDirectoryVolume, Uploads: inHostDirectory, PlainFiles: true, Node: "n1"},
		"outgoing traffic": {Outgoing: true},
	} {
		t.Run(name, func(t *testing.T) {
			inTriedShopWith(t, oneNode, l, badVersion, func(s *shop) {
				s.beginTrial(s.ci, noMishap)
				s.expectVerdict(releaseobject.VerdictFailed, lossDenied)

				s.repair()
				s.beginTrial(s.ci, noMishap)
				s.expectVerdict(releaseobject.VerdictPassed)
				if alarms := s.alarms(); len(alarms) > 0 {
					s.fail("the planned pause has raised the alarms %+v", alarms)
				}
				s.applyUnchanged()
			})
		})
	}
}

// disturbEachMoment runs a subtest for each moment of a repeated trial. Only the quick one runs without
// the build tag long.
func disturbEachMoment(t *testing.T, seed uint64, m mishap, quick moment) {
	t.Helper()
	t.Parallel()
	moments := slices.Concat([]moment{whileMigrating, whileJudging}, repeatMoments)
	for _, at := range testtier.Size(nil, []moment{quick}, moments) {
		t.Run(at.name, func(t *testing.T) {
			inTriedShopWith(t, seed, mixedLayout, goodVersion, func(s *shop) {
				s.beginTrial(s.ci, m)
				s.mustReach(at)
				s.disturbTrial(8 * time.Second)

				if at.phase != releaseobject.TrialRepeating {
					s.expectVerdict(releaseobject.VerdictAborted)
					return
				}
				s.expectVerdict(releaseobject.VerdictPassed)
				s.applyUnchanged()
			})
		})
	}
}

func TestRehearsalSurvivesPowerCutOfOnlyNode(t *testing.T) {
	disturbEachMoment(t, oneNode, lostLeader, whileMigratingAgain)
}

func TestRehearsalSurvivesPowerCutOfLeader(t *testing.T) {
	skipUnlessLong(t)
	disturbEachMoment(t, threeNodes, lostLeader, whileRepeating)
}

// The worker has no Pod while the migration runs. Its settings are in a mirrored volume, which must not
// fail over without its uploads.
func TestTrialKeepsAVolumeWithTheDirectoryOfItsService(t *testing.T) {
	t.Parallel()
	for _, kind := range []storageKind{inDirectoryVolume, inHostDirectory} {
		t.Run(string(kind), func(t *testing.T) {
			inTriedShopWith(t, threeNodes, layout{Uploads: kind, Node: "n1"}, goodVersion, func(s *shop) {
				s.beginTrial(s.ci, lostWorker)
				s.mustReach(whileMigratingAgain)
				s.disturbTrial(20 * time.Second)
				s.expectVerdict(releaseobject.VerdictPassed)
			})
		})
	}
}

// The migration fails without its database, which is not the fault of its version.
func TestSecondRunOutlastsALongOutageOfItsDatabase(t *testing.T) {
	skipUnlessLong(t)
	inTriedShopWith(t, threeNodes, layout{DB: inHostDirectory, Node: "n2"}, goodVersion, func(s *shop) {
		s.beginTrial(s.ci, lostDatabase)
		s.mustReach(whileMigratingAgain)
		s.disturbTrial(75 * time.Second)
		s.expectVerdict(releaseobject.VerdictPassed)
	})
}

func TestFailedSecondRunsInARowHaveTheirOwnMessages(t *testing.T) {
	inTriedShopWith(t, oneNode, mixedLayout, goodVersion, func(s *shop) {
		s.useLateFlaw(shopWeb)
		s.beginTrial(s.ci, noMishap)
		s.awaitTrial()
		s.applyFix()
		s.endTrial()

		s.useLateFlaw(shopWorker)
		s.beginTrial(s.ci, noMishap)
		s.awaitTrial()
		s.pass(75 * time.Second) // longer than the wait for a resolution

		messages := slices.DeleteFunc(s.webhook.received(), func(m notification) bool { return !isAboutClosure(m) })
		if len(messages) != 3 || messages[2].Status != delivery.Firing || !strings.Contains(messages[2].Summary, shopWorker) {
			s.fail("got the notifications %+v, want a resolution and then the failure of the worker", messages)
		}
	})
}

func TestCtrlCAbortsOnlyTheRehearsal(t *testing.T) {
	disturbEachMoment(t, oneNode, ctrlC, whileReverting)
}

func TestUnisolatedTrialRunsOnceWithOutgoingTraffic(t *testing.T) {
	inTriedShopWith(t, oneNode, layout{Outgoing: true}, goodVersion, func(s *shop) {
		s.source.Unisolated = true
		s.useLateFlaw(shopWeb)
		s.beginTrial(s.ci, noMishap)
		s.expectVerdict(releaseobject.VerdictFailed, "changes outside the project were not undone")

		s.source.App = s.newTag("app", goodVersion)
		s.breakAlso(needsInternet)
		s.beginTrial(s.ci, noMishap)
		s.expectVerdict(releaseobject.VerdictPassed)
	})
}
