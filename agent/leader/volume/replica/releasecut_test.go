package replica_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// A spreadProject has the claim data on one node and the claim uploads on another. Each node has the
// other's mirror, and neither is the leader.
type spreadProject struct {
	*mirrorNodes
	dataNode    string
	uploadsNode string
	request     storage.ReleaseSnapshotRequest
}

func withSpreadProject(t *testing.T, test func(*spreadProject)) {
	t.Helper()
	withMirrors(t, 3, func(m *mirrorNodes) {
		s := &spreadProject{mirrorNodes: m}
		s.request = storage.ReleaseSnapshotRequest{Namespace: "default", Claims: []string{"data", "uploads"}, Name: "before-release-2", Request: "r1"}

		m.putMirroredClaim("data", nil)
		s.dataNode, s.uploadsNode = m.deploy("data")
		m.putMirroredClaim("uploads", nil)
		m.Deploy("web", 1, "web:v1", leadertest.MountClaims("uploads"), leadertest.Recreate)
		m.run(3 * time.Second)
		m.want("uploads", s.uploadsNode, s.dataNode)
		test(s)
	})
}

// poll repeats the request, and checks that all claims have a state, a problem and the same snapshot.
func (s *spreadProject) poll(want storage.ClaimState, problem string) []storage.ReleaseClaim {
	s.T.Helper()
	claims, err := s.Leader().ReleaseVolumes().SnapshotForRelease(s.Ctx, s.request)
	if err != nil || len(claims) != len(s.request.Claims) {
		s.T.Fatalf("SnapshotForRelease = %+v, %v", claims, err)
	}
	for _, claim := range claims {
		if claim.State != want || !strings.Contains(claim.Problem, problem) || claim.Snapshot != claims[0].Snapshot {
			s.T.Fatalf("the claims are %+v, want all to be %s with the problem %q", claims, want, problem)
		}
	}
	return claims
}

// startAttempt returns the cut that the nodes have been assigned, before they act on it.
func (s *spreadProject) startAttempt() storage.NodeCut {
	s.T.Helper()
	s.poll(storage.ClaimPending, "still being taken")
	return s.AssignmentOf(s.VolumeNode("data")).Mirrors[s.VolumeOf("data").Name].Cut
}

func (s *spreadProject) save() []storage.ReleaseClaim {
	s.T.Helper()
	s.startAttempt()
	s.run(300 * time.Millisecond)
	return s.poll(storage.ClaimSaved, "")
}

func (s *spreadProject) expirePause(id string) {
	s.copyOn(s.uploadsNode, "uploads").Cut = storage.Outcome{ID: id, Problem: "the pause has expired", Void: true}
}

// join returns a channel that has the result of JoinCut, unless the call is waiting.
func (s *spreadProject) join(node, id string, stage storage.CutStage) chan error {
	result := make(chan error, 1)
	go func() { result <- s.Leader().JoinCut(s.Ctx, node, id, stage) }()
	synctest.Wait()
	return result
}

func TestNodesOfCutWaitForEachOther(t *testing.T) {
	withSpreadProject(t, func(s *spreadProject) {
		cut := s.startAttempt()
		if !cut.Joint {
			s.T.Fatalf("the cut is %+v, want a joint one", cut)
		}

		for _, stage := range []storage.CutStage{storage.CutPrepared, storage.CutFlushed, storage.CutPaused} {
			first := s.join(s.dataNode, cut.ID, stage)
			if err := <-s.join(s.Self, cut.ID, stage); err == nil || len(first) > 0 {
				s.T.Fatalf("a node has passed the stage %s before both primaries reached it", stage)
			}
			second := s.join(s.uploadsNode, cut.ID, stage)
			if <-first != nil || <-second != nil {
				s.T.Fatalf("the primaries have not passed the stage %s", stage)
			}
			if err := <-s.join(s.dataNode, cut.ID, stage); err == nil {
				s.T.Fatalf("a restarted agent has passed the stage %s alone", stage)
			}
		}
	})
}

func TestCutOnOneNodeNeedsNoBarrier(t *testing.T) {
	withSpreadProject(t, func(s *spreadProject) {
		s.request.Claims = []string{"data"}
		if cut := s.startAttempt(); cut.ID == "" || cut.Joint {
			t.Errorf("the cut is %+v, want an ordinary one", cut)
		}
	})
}

func TestVoidCutIsRepeatedForAllVolumes(t *testing.T) {
	for name, interrupt := range map[string]func(s *spreadProject, id string){
		"expired pause": (*spreadProject).expirePause,
		"lost node":     func(s *spreadProject, _ string) { s.PowerOff(s.uploadsNode) },
		"new leader": func(s *spreadProject, _ string) {
			s.StopLeader()
			s.StartLeader()
			s.Settle()
			s.poll(storage.ClaimPending, "does not serve")
		},
		"new epoch": func(s *spreadProject, _ string) {
			r := s.record("data")
			restart := mirrorstate.Proposal{Generation: r.Generation, Revision: r.Revision, Term: "restarted", InSync: r.InSync(), Formatted: true}
			if _, err := s.Leader().ProposeMirror(s.Ctx, s.dataNode, s.VolumeOf("data").Name, restart); err != nil {
				s.T.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSpreadProject(t, func(s *spreadProject) {
				void := s.startAttempt().ID
				s.act(s.dataNode) // only this node takes its part
				interrupt(s, void)
				s.run(5 * time.Second)

				s.wantSnapshots("data")
				if s.copyOn(s.dataNode, "data").Snapshots.Has(void) {
					t.Error("the node has kept its part of the void cut")
				}
				if claims := s.save(); claims[0].Snapshot == void {
					t.Error("the claims have the void snapshot")
				}
			})
		})
	}
}

func TestVoidCutsBackOffUntilFinal(t *testing.T) {
	withSpreadProject(t, func(s *spreadProject) {
		for range 2 {
			s.expirePause(s.startAttempt().ID)
			s.run(300 * time.Millisecond)
		}
		s.poll(storage.ClaimPending, "the pause has expired")

		s.run(2 * time.Second)
		s.request.Final = true
		s.poll(storage.ClaimFailed, "the pause has expired")

		s.request.Final = false
		s.save()
	})
}

func TestFailedHookFailsWholeCutAtOnce(t *testing.T) {
	withSpreadProject(t, func(s *spreadProject) {
		id := s.startAttempt().ID
		waiting := s.join(s.dataNode, id, storage.CutPrepared)
		s.copyOn(s.uploadsNode, "uploads").Cut = storage.Outcome{ID: id, Problem: "the hook has failed"}
		s.run(300 * time.Millisecond)

		s.poll(storage.ClaimFailed, "the hook has failed")
		if len(waiting) == 0 || <-waiting == nil {
			t.Error("the other node's wait has not failed")
		}
	})
}

func TestLaterCutTakesOverName(t *testing.T) {
	withSpreadProject(t, func(s *spreadProject) {
		s.save()
		s.Deploy("db", 0, "db:v1", leadertest.MountClaims("data"), leadertest.Recreate)
		s.run(3 * time.Second)
		s.request.Request = "r2"
		later := s.save()[0].Snapshot

		reasons := map[string]storage.KeepReason{later: storage.KeepNewest}
		if err := s.Leader().ReleaseVolumes().RetainReleaseSnapshots(s.Ctx, "default", reasons); err != nil {
			s.T.Fatal(err)
		}
		s.wantSnapshots("uploads", on("before-release-2", s.dataNode, s.uploadsNode))

		plan, err := s.requestRevert(storage.RevertRequest{Name: "before-release-2", Preview: true})
		if err != nil || plan.ID != later || !slices.Equal(plan.Claims, []string{"data"}) {
			t.Errorf("a revert of data has the plan %+v, %v; want the later snapshot, and no other group", plan, err)
		}
	})
}

func (s *spreadProject) revertForUndo(claims []storage.ReleaseClaim, preview bool) (storage.UndoRevertPlan, error) {
	s.run(300 * time.Millisecond) // for the reports
	req := storage.UndoRevertRequest{Namespace: "default", Claims: claims, Request: "u1", Preview: preview}
	return s.Leader().ReleaseVolumes().RevertForUndo(s.Ctx, req)
}

// setChanged sets how much was written to a claim since its last snapshot, all of it to be kept.
func (s *spreadProject) setChanged(claim string, bytes int64) {
	for _, node := range []string{s.dataNode, s.uploadsNode} {
		snapshots := &s.copyOn(node, claim).Snapshots
		snapshots.List = slices.Clone(snapshots.List) // the leader shares the old list
		snapshots.List[len(snapshots.List)-1].Changed = bytes
		snapshots.List[len(snapshots.List)-1].RoomToRevert = bytes + 8<<10
	}
}

func TestUndoMovesVolumeToItsSnapshot(t *testing.T) {
	withSpreadProject(t, func(s *spreadProject) {
		// Another claim of the group moves too, but is not reverted.
		s.putMirroredClaim("wal", nil)
		s.Deploy("db", 1, "db:v2", leadertest.MountClaims("data", "wal"), leadertest.Recreate)
		s.PutBudget("db", 1)
		s.run(10 * time.Second)

		claims := s.save()
		s.setChanged("data", 3<<20)
		s.setChanged("uploads", 40<<20)
		dropSnapshot(s.copyOn(s.dataNode, "data"), claims[0].Snapshot)

		plan, err := s.revertForUndo(claims, false)
		if err != nil || plan.Bytes != 43<<20 || len(plan.Moves) != 1 || plan.Moves["data"] != s.uploadsNode {
			s.T.Fatalf("the plan is %+v, %v; want 43 MiB, and a move of data", plan, err)
		}
		s.StopLeader()
		s.StartLeader()
		s.run(20 * time.Second)

		s.wantReverted(claims[0].Snapshot, "data", "uploads")
		s.wantReverted("", "wal")
		s.want("wal", s.uploadsNode, s.dataNode)
		s.wantPodOn(s.uploadsNode)
	})
}

func TestUndoKeepsDataIfNodeWithSnapshotIsLost(t *testing.T) {
	withSpreadProject(t, func(s *spreadProject) {
		s.request.Claims = []string{"data"}
		claims := s.save()
		dropSnapshot(s.copyOn(s.dataNode, "data"), claims[0].Snapshot)
		if _, err := s.revertForUndo(claims, false); err != nil {
			s.T.Fatal(err)
		}

		s.PowerOff(s.uploadsNode)
		s.run(30 * time.Second)
		s.wantReverted("", "data")
		s.wantPodOn(s.dataNode)
	})
}

func TestUndoPreviewRefusesRevertThatWouldFail(t *testing.T) {
	withSpreadProject(t, func(s *spreadProject) {
		claims := s.save()
		wantRefused := func(text string) {
			t.Helper()
			_, err := s.revertForUndo(claims, true)
			wantRefusal(t, err, text)
		}

		s.setChanged("data", 60<<30) // either alone would fit
		s.setChanged("uploads", 60<<30)
		wantRefused("free disk space")
		s.setChanged("data", 0)

		dropSnapshot(s.copyOn(s.dataNode, "data"), claims[0].Snapshot)
		s.EditNode(s.uploadsNode, func(n *corev1.Node) { n.Spec.Unschedulable = true })
		wantRefused("cannot run the Pods")
		s.Uncordon(s.uploadsNode)

		s.behind[s.uploadsNode] = true
		wantRefused("is not in sync")

		s.PowerOff(s.uploadsNode)
		s.run(5 * time.Second)
		wantRefused("that node is down")
	})
}
