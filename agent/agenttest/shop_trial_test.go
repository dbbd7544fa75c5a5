package agenttest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object"
	releaseobject "github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

// These tests script the model's trials, so its rules apply in addition to their own checks.

// Seeds that select the size of the shop's cluster.
const (
	oneNode    = 2
	threeNodes = 4
)

// The flaws of the tried image.
const (
	goodVersion = ""
	badVersion  = flawMark + shopWeb
)

// inTriedShop is inShop with a checkout that has a new image.
func inTriedShop(t *testing.T, seed uint64, flaw string, history func(*shop)) {
	t.Helper()
	inTriedShopWith(t, seed, layout{}, flaw, history)
}

func inTriedShopWith(t *testing.T, seed uint64, l layout, flaw string, history func(*shop)) {
	t.Helper()
	t.Parallel()
	skipIfShort(t)
	inShopWith(t, seed, l, func(s *shop) {
		s.source.App = s.newTag("app", flaw)
		s.editFile("worker.conf", "")
		history(s)
	})
}

func skipUnlessLong(t *testing.T) {
	t.Helper()
	if testtier.Size(true, true, false) {
		t.Skip("needs the build tag long")
	}
}

func (s *shop) mustReach(at moment) {
	if !s.reach(at) {
		s.fail("the trial was never %s:\n%s", at.name, s.finish(s.step.trial.cmd).output)
	}
}

// expectVerdict ends the step, and checks the verdict and parts of the command's output.
func (s *shop) expectVerdict(want releaseobject.Verdict, parts ...string) {
	if got := s.endTrial(); got.Verdict != want {
		s.fail("the verdict is %q (%+v), want %q", got.Verdict, got.Problem, want)
	}

	output := s.finish(s.step.trial.cmd).output
	for _, part := range parts {
		if !strings.Contains(output, part) {
			s.fail("the output lacks %q:\n%s", part, output)
		}
	}
}

func TestTrialUndoesBadVersionAndKeepsGoodOne(t *testing.T) {
	inTriedShop(t, oneNode, badVersion, func(s *shop) {
		s.beginTrial(s.ci, noMishap)
		s.expectVerdict(releaseobject.VerdictFailed, "service web", brokenLog)
		if alarms := s.alarms(); len(alarms) > 0 {
			s.fail("the planned pause has raised the alarms %+v", alarms)
		}

		s.repair()
		s.beginTrial(s.ci, noMishap)
		s.expectVerdict(releaseobject.VerdictPassed)
		s.apply(s.owner, noMishap) // must start nothing
	})
}

// forEachMoment runs a subtest for each moment of the trials of a good and a bad version. Only the one
// named quick runs without the build tag long.
func forEachMoment(t *testing.T, seed uint64, quick string, history func(*shop, moment)) {
	t.Helper()
	t.Parallel()
	for quality, flaw := range map[string]string{"good": goodVersion, "bad": badVersion} {
		for _, at := range trialMoments {
			name := fmt.Sprintf("%s,%s", quality, at.name)
			selected := name == quick || testtier.Size(false, false, true)
			occurs := flaw == badVersion || !at.followsVerdict()
			if selected && occurs {
				t.Run(name, func(t *testing.T) { inTriedShop(t, seed, flaw, func(s *shop) { history(s, at) }) })
			}
		}
	}
}

func TestTrialSurvivesPowerCutOfOnlyNode(t *testing.T) {
	forEachMoment(t, oneNode, "good,judging", func(s *shop, at moment) { s.cutPowerInTrial(lostLeader, at) })
}

func TestTrialSurvivesPowerCutOfLeader(t *testing.T) {
	forEachMoment(t, threeNodes, "bad,undoing", func(s *shop, at moment) { s.cutPowerInTrial(lostLeader, at) })
}

func TestTrialSurvivesPowerCutOfDatabase(t *testing.T) {
	forEachMoment(t, threeNodes, "good,migrating", func(s *shop, at moment) {
		s.separateLeaderFromDatabase()
		s.cutPowerInTrial(lostDatabase, at)
	})
}

// A trial waits for a healthy project, so it must not keep a lost Pod from being replaced meanwhile.
func TestDatabaseFailsOverWhileTrialPrepares(t *testing.T) {
	inTriedShop(t, threeNodes, goodVersion, func(s *shop) {
		s.beginTrial(s.ci, lostDatabase)
		s.mustReach(whilePreparing)

		// The trial may advance before the power cut is detected, so check the hold itself too.
		h, err := object.ReadHistory(s.stores.latest(), object.ProjectHistoryKey(shopName))
		if err != nil {
			s.fail("read the history: %v", err)
			return
		}
		labels := map[string]string{releaseobject.LabelProject: shopName, releaseobject.LabelService: shopDB}
		if h.KeepsStopped(labels) {
			s.fail("the database may not create Pods while the trial is %s", h.Trial.Phase)
		}

		s.disturbTrial(45 * time.Second)
		s.endTrial()
	})
}

func (s *shop) separateLeaderFromDatabase() {
	for s.leader() == s.databaseMachine() && !s.violated() {
		s.begin(&step{mishap: killedLeader})
		leader := s.leader()
		s.Kill(leader)
		s.pass(2 * time.Second)
		s.Start(leader)
		s.end()
	}
}

func (s *shop) cutPowerInTrial(m mishap, at moment) {
	s.beginTrial(s.ci, m)
	s.mustReach(at)
	s.disturbTrial(45 * time.Second)
	if t := s.currentTrial(); len(s.machines) > 1 && t.Stage() != "" {
		s.fail("the other nodes have not opened the shop: %s", t.Activity())
	}

	if at == whilePreparing || at.followsVerdict() {
		s.endTrial() // the cut need not affect the verdict
		return
	}
	s.expectVerdict(releaseobject.VerdictAborted)
	if reason := s.currentTrial().Problem.Message; len(s.machines) == 1 && !strings.Contains(reason, "restarted during the trial") {
		s.fail("the reason for the abort is %q, want a restart of the node", reason)
	}
}

func TestCtrlCAbortsTrial(t *testing.T) {
	forEachMoment(t, oneNode, "good,stopping", func(s *shop, at moment) {
		s.beginTrial(s.ci, ctrlC)
		s.mustReach(at)
		s.disturbTrial(0)

		if at.followsVerdict() {
			s.expectVerdict(releaseobject.VerdictFailed)
			return
		}
		s.expectVerdict(releaseobject.VerdictAborted)
	})
}

func TestApplyWaitsForWatchedTrial(t *testing.T) {
	skipUnlessLong(t)
	inTriedShop(t, oneNode, goodVersion, func(s *shop) {
		s.beginTrial(s.owner, noMishap)
		s.mustReach(whileMigrating)
		s.applyFix()
		s.expectVerdict(releaseobject.VerdictPassed)
	})
}

func TestApplyAbortsUnwatchedTrial(t *testing.T) {
	inTriedShop(t, oneNode, goodVersion, func(s *shop) {
		s.source.Settle = time.Minute
		s.beginTrial(s.owner, lostClient)
		s.mustReach(whileJudging)
		s.disturbTrial(0)
		s.applyFix()
		s.expectVerdict(releaseobject.VerdictAborted)
	})
}

func TestTrialAbortsUnlessAllNodesConfirm(t *testing.T) {
	skipUnlessLong(t)
	inTriedShop(t, threeNodes, goodVersion, func(s *shop) {
		deaf := s.follower()
		s.deaf.Store(deaf)
		s.beginTrial(s.ci, deafRouter)
		s.awaitTrial()
		s.deaf.Store(nil)

		s.expectVerdict(releaseobject.VerdictAborted, deaf.Name, "nothing was changed")
		if started := s.startedInStep(); len(started) > 0 {
			s.fail("the trial has started %s", started)
		}
	})
}

func TestFillingDiskAbortsTrial(t *testing.T) {
	inTriedShop(t, oneNode, goodVersion, func(s *shop) {
		s.source.Settle = time.Minute
		s.beginTrial(s.ci, fillingDisk)
		s.mustReach(whileJudging)
		s.mirrors.diskUsed.Store(mirrorDiskSize - 200<<20)
		s.expectVerdict(releaseobject.VerdictAborted, "disk", "no acknowledged write was lost")
	})
}

// loseWayBack runs a trial that fails without its snapshot.
func (s *shop) loseWayBack() {
	cmd := s.beginTrial(s.owner, lostSnapshot)
	s.mustReach(whileMigrating)
	s.disturbTrial(0)

	stuck := s.awaitTrial().IsStuck()
	if !stuck || s.reachable(s.runningIn(shopName)) {
		s.fail("the shop has not stayed closed")
	}
	if s.finish(cmd).code != exitFailed {
		s.fail("the stuck trial has exit code %d:\n%s", cmd.code, cmd.output)
	}
}

func TestApplyOpensStuckTrial(t *testing.T) {
	inTriedShop(t, oneNode, badVersion, func(s *shop) {
		s.loseWayBack()
		s.applyFix()
		s.expectVerdict(releaseobject.VerdictFailed, "snapshot")
	})
}

func TestUndoOpensStuckTrial(t *testing.T) {
	skipUnlessLong(t)
	inTriedShop(t, threeNodes, badVersion, func(s *shop) {
		s.loseWayBack()

		s.mu.Lock()
		s.step.trial.overruled = true
		s.mu.Unlock()
		undo := s.expectUndo(noMishap, 1)
		undo.cmd = s.finish(s.launch(s.ci, "rollout", "undo", "-n", shopName, "--to-revision", "1"))
		s.expectVerdict(releaseobject.VerdictFailed)
	})
}

func (s *shop) breakAlso(breaks func(*instance) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.alsoBreaks = breaks
}

func TestTrialOfProgramThatNeedsInternetIsInconclusive(t *testing.T) {
	inTriedShop(t, oneNode, goodVersion, func(s *shop) {
		s.breakAlso(needsInternet)
		s.beginTrial(s.ci, noMishap)
		s.expectVerdict(releaseobject.VerdictInconclusive, "web cannot reach 192.0.2.1:443", "isolate: false")
	})
}

func TestTriedVersionIsNotRolledBackAfterOpening(t *testing.T) {
	inTriedShop(t, oneNode, goodVersion, func(s *shop) {
		s.beginTrial(s.ci, noMishap)
		s.expectVerdict(releaseobject.VerdictPassed)

		s.mu.Lock()
		s.crashes = true
		s.mu.Unlock()
		s.breakAlso(isOf(shopWeb))
		for _, i := range s.runningIn(shopName) {
			if i.service == shopWeb {
				i.machine.killPod(i.spec.ID.Pod)
			}
		}

		// Rule 11 fails if the old version starts.
		s.await("a notification names the way back", func() string {
			namesUndo := func(m notification) bool { return strings.Contains(m.Remedy, "--data --to-revision 1") }
			if !slices.ContainsFunc(s.alarms(), namesUndo) {
				return fmt.Sprintf("got %+v", s.alarms())
			}
			return ""
		})
		time.Sleep(testtier.Size(0, 30*time.Second, 15*time.Minute))
		s.checkTrialData()
	})
}
