package replica_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/storage"
)

// startDiscard is like startRevert, but discards the newer data.
func (m *mirrorNodes) startDiscard(name string) storage.RevertPlan {
	m.T.Helper()
	plan, err := m.requestRevert(storage.RevertRequest{Name: name, Discard: true})
	if err != nil {
		m.T.Fatal(err)
	}
	m.run(time.Minute)
	return plan
}

// changeOldest reports new figures for the oldest snapshot of the claim data on a node.
func (m *mirrorNodes) changeOldest(node string, changed, roomToRevert int64) {
	snapshots := &m.copyOn(node, "data").Snapshots
	snapshots.List = slices.Clone(snapshots.List)
	snapshots.List[0].Changed = changed
	snapshots.List[0].RoomToRevert = roomToRevert
	m.run(time.Second)
}

func TestFullVolumeCanBeReverted(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		primary, mirror := m.deployThin("data")
		id := m.snapshot("a")
		m.reportThin(mirror, atHeadroom)
		m.fillUp(primary, "data")
		m.changeOldest(primary, 80*gib, 40<<20)

		m.startRevert("a")
		m.wantReverted(id, "data")
		if result := m.VolumeStateOf("data").Mirror.LastRevert; result.SetAside == "" {
			t.Errorf("the result is %+v, want the newer data to be kept", result)
		}
	})
}

func TestRevertWithoutRoomOffersToDiscard(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		primary, mirror := m.deployThin("data")
		id := m.snapshot("a")
		m.snapshot("b")
		m.reportThin(mirror, atHeadroom)
		m.changeOldest(mirror, 12*gib, 12*gib)

		_, err := m.requestRevert(storage.RevertRequest{Name: "a"})
		wantRefusal(t, err, "node "+mirror+" needs 11Gi more")
		wantRefusal(t, err, "--discard-newer-data")

		if plan := m.startDiscard("a"); !slices.Equal(plan.Discarded, []string{"b"}) {
			t.Errorf("the plan deletes the snapshots %v, want b", plan.Discarded)
		}
		m.wantReverted(id, "data")
		m.wantSnapshots("data", on("a", primary, mirror))
		m.wantPodOn(primary)
	})
}

func TestDiscardChangesNothingUnlessAllTargetsAreVerified(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		m.snapshot("a")
		m.snapshot("b")
		m.revertErrors[m.VolumeOf("wal").Name+"/check"] = "damaged"
		m.startDiscard("a")

		m.wantReverted("", "data", "wal")
		m.wantSnapshots("data", on("a", primary, mirror), on("b", primary, mirror))
		m.wantPodOn(primary)
		if result := m.VolumeStateOf("data").Mirror.LastRevert; !strings.Contains(result.Problem, "damaged") {
			t.Errorf("the result is %+v, want the cause", result)
		}
	})
}

func TestDiscardHoldsPodsUntilAllVolumesAreReverted(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		id := m.snapshot("a")
		m.revertErrors[m.VolumeOf("wal").Name+"/"+id] = "no room"
		m.startDiscard("a")
		if revert := m.VolumeStateOf("data").Mirror.Revert; revert == nil || revert.Problem == "" || m.ReadyPods("db") > 0 {
			t.Fatalf("the intent is %+v with %d ready Pods, want a problem and none", revert, m.ReadyPods("db"))
		}

		m.PowerOff(primary)
		clear(m.revertErrors)
		m.run(time.Minute)
		m.wantReverted(id, "data", "wal")
		m.wantPodOn(mirror)
		if result := m.VolumeStateOf("data").Mirror.LastRevert; result.Problem != "" {
			t.Errorf("the result is %+v, want success", result)
		}
	})
}

func TestDiscardEndsIfNoVolumeStarts(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, _ string) {
		id := m.snapshot("a")
		m.revertErrors[m.VolumeOf("data").Name+"/"+id] = "no room"
		m.revertErrors[m.VolumeOf("wal").Name+"/"+id] = "no room"
		m.startDiscard("a")

		m.wantReverted("", "data", "wal")
		m.wantPodOn(primary)
	})
}

func TestUnknownDiscardSparesOtherGroups(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, _ string) {
		id := m.snapshot("a")
		m.putMirroredClaim("uploads", nil)
		m.Deploy("web", 1, "web:v1", leadertest.MountClaims("uploads"), leadertest.Recreate)
		m.run(time.Minute)
		owner := m.VolumeStateOf("uploads").Mirror.PrimaryNode()
		addSnapshot(m.copyOn(owner, "uploads"), id)
		m.run(time.Second)

		m.copyOn(primary, "data").Snapshots.Reverting = []string{id, id}
		m.run(time.Minute)
		m.wantReverted(id, "data", "wal")
		m.wantReverted("", "uploads")
	})
}

func TestUndoDiscardsNewerDataAcrossElection(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1, 2, 3)

		request := withData()
		request.To = 1
		request.Discard = true
		plan := s.startUndo(request)
		if !plan.GetDiscards() || !slices.Equal(plan.GetDiscardedSnapshots(), []string{"before-release-3"}) {
			t.Errorf("the plan is %v, want it to discard the data and one snapshot", plan)
		}
		s.StopLeader()
		s.StartLeader()
		s.awaitUndo()

		s.wantReverted(s.snapshotNamed("before-release-2").ID, "data")
		s.wantRunning("db:v1", "web:v1")
		if undo := s.project().LastUndo; undo.SetAside != "" || undo.Problem != "" {
			t.Errorf("the undo has ended as %+v, want success without a snapshot", undo)
		}
	})
}
