package replica_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failover"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// revert plays a primary that carries out a revert.
func (m *mirrorNodes) revert(primary *storage.MirrorCopy, request storage.NodeRevert) {
	if request.Attempt == "" {
		primary.Revert = storage.Outcome{}
		return
	}
	if request.Check {
		primary.Revert = storage.Outcome{ID: request.Attempt, Problem: m.revertErrors[primary.Volume+"/check"]}
		return
	}
	if primary.Released.IsZero() || m.holdReverts {
		return
	}

	problem := m.revertErrors[primary.Volume+"/"+request.Target]
	primary.Revert = storage.Outcome{ID: request.Attempt, Problem: problem}
	if problem == "" {
		primary.Snapshots.Reverting = nil
		m.reverted[primary.Volume] = request.Target
	}
}

func (m *mirrorNodes) requestRevert(req storage.RevertRequest) (storage.RevertPlan, error) {
	return m.Leader().RevertVolume(m.Ctx, leadertest.ClaimKey("data"), req)
}

// startRevert reverts the claim data and lets the nodes act.
func (m *mirrorNodes) startRevert(name string) {
	m.T.Helper()
	if _, err := m.requestRevert(storage.RevertRequest{Name: name}); err != nil {
		m.T.Fatal(err)
	}
	m.run(time.Minute)
}

func (m *mirrorNodes) wantReverted(id string, claims ...string) {
	m.T.Helper()
	for _, claim := range claims {
		revert := m.VolumeStateOf(claim).Mirror.Revert
		if got := m.reverted[m.VolumeOf(claim).Name]; got != id || revert != nil {
			m.T.Errorf("%s was reverted to %q and has the intent %+v, want %q and none", claim, got, revert, id)
		}
	}
}

func TestRevertCanBeUndone(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, _ string) {
		id := m.snapshot("a")
		pod := m.OnlyPod()

		plan, err := m.requestRevert(storage.RevertRequest{Name: "a", Preview: true})
		if err != nil || !slices.Equal(plan.Claims, []string{"data", "wal"}) || !slices.Equal(plan.Pods, []string{pod.Name}) {
			t.Fatalf("the preview is %+v, %v", plan, err)
		}
		m.run(time.Minute)
		if m.OnlyPod().UID != pod.UID {
			t.Fatal("the preview has restarted the Pod")
		}

		m.startRevert("a")
		m.wantReverted(id, "data", "wal")
		m.wantPodOn(primary)

		mirror := m.VolumeStateOf("wal").Mirror
		setAside := mirror.SnapshotNamed(mirror.LastRevert.SetAside)
		if setAside == nil || setAside.Expires.IsZero() {
			t.Fatalf("the revert has set aside %+v, want a snapshot that expires", setAside)
		}
		m.startRevert(setAside.Name)
		m.wantReverted(setAside.ID, "data", "wal")
	})
}

func TestRevertExcludesOtherOperations(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, _, mirror string) {
		m.snapshot("a")
		m.holdReverts = true
		request := storage.RevertRequest{Name: "a", Request: "r1"}
		first, err := m.requestRevert(request)
		if err != nil {
			t.Fatal(err)
		}
		m.run(time.Minute)

		_, err = m.requestRevert(storage.RevertRequest{Name: "a", Request: "r2"})
		wantRefusal(t, err, "is being reverted")
		_, err = m.Leader().MoveVolume(m.Ctx, leadertest.ClaimKey("wal"), mirror)
		wantRefusal(t, err, "is being reverted")
		_, err = m.Leader().DeleteSnapshot(m.Ctx, leadertest.ClaimKey("wal"), "a")
		wantRefusal(t, err, "needs snapshot a")
		if m.ReadyPods("db") > 0 {
			t.Error("a Pod runs during the revert")
		}

		m.holdReverts = false
		m.run(time.Minute)
		again, err := m.requestRevert(request)
		if err != nil || !again.Since.Equal(first.Since) || m.VolumeStateOf("data").Reverting() {
			t.Errorf("repeating the request returned %+v, %v; want the finished revert", again, err)
		}
	})
}

func TestRevertContinuesAfterFailover(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		id := m.snapshot("a")
		m.holdReverts = true
		m.startRevert("a")

		m.PowerOff(primary)
		m.holdReverts = false
		m.run(time.Minute)
		m.wantReverted(id, "data", "wal")
		m.wantPodOn(mirror)
	})
}

func TestMirrorWithoutWayBackDoesNotTakeOverRevert(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		m.snapshot("a")
		m.holdReverts = true
		m.startRevert("a")
		dropSnapshot(m.copyOn(mirror, "wal"), m.VolumeStateOf("wal").Mirror.Revert.Fallback)
		m.run(time.Second)

		m.PowerOff(primary)
		m.run(time.Minute)
		m.want("data", primary, mirror)

		_, err := m.Leader().FailoverVolume(m.Ctx, leadertest.ClaimKey("data"), failover.NodeIsOff)
		if want := "lacks the data of default/wal from before its revert"; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("a failover without force: got %v, want an error with %q", err, want)
		}
	})
}

// A mirror that returns during a revert gets in sync before it has received any snapshot.
func TestForcedFailoverDuringRevertReturnsToBeforeResync(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		m.snapshot("a")
		m.holdReverts = true
		m.startRevert("a")
		for _, claim := range []string{"data", "wal"} {
			revert := m.VolumeStateOf(claim).Mirror.Revert
			local := m.copyOn(mirror, claim)
			dropSnapshot(local, revert.Target)
			dropSnapshot(local, revert.Fallback)
			addSnapshot(local, mirrorstate.ResyncPrefix+claim)
			local.Snapshots.Reverting = []string{revert.Target, revert.Fallback}
		}
		m.run(time.Second)
		m.PowerOff(primary)
		m.run(time.Minute)

		claim := leadertest.ClaimKey("data")
		_, err := m.Leader().FailoverVolume(m.Ctx, claim, failover.NodeIsOff)
		if want := "continues with its data from before"; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("a failover without force: got %v, want an error with %q", err, want)
		}
		if _, err := m.Leader().FailoverVolume(m.Ctx, claim, failover.Force); err != nil {
			t.Fatal(err)
		}
		m.holdReverts = false
		m.run(time.Minute)

		m.wantReverted(mirrorstate.ResyncPrefix+"data", "data")
		m.wantReverted(mirrorstate.ResyncPrefix+"wal", "wal")
		m.wantPodOn(mirror)
	})
}

func TestGroupReturnsTogetherIfOneVolumeFails(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, _ string) {
		id := m.snapshot("a")
		m.revertErrors[m.VolumeOf("wal").Name+"/"+id] = "the snapshot's data is damaged"
		m.startRevert("a")

		mirror := m.VolumeStateOf("data").Mirror
		m.wantReverted(mirror.Snapshots[1].ID, "data", "wal")
		m.wantPodOn(primary)
		if !strings.Contains(mirror.LastRevert.Problem, "damaged") {
			t.Errorf("the result is %+v, want the cause", mirror.LastRevert)
		}
	})
}

func TestRevertIsRefusedBeforePodsStop(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		pod := m.OnlyPod().UID
		revert := func(name string) error {
			_, err := m.requestRevert(storage.RevertRequest{Name: name})
			return err
		}
		wantRefusal(t, revert("typo"), "--list")

		m.snapshot("large")
		large := slices.Clone(m.copyOn(primary, "wal").Snapshots.List)
		large[0].Bytes = 60 << 30
		large[0].RoomToRevert = 600 << 30
		m.copyOn(primary, "wal").Snapshots.List = large
		m.run(time.Second)
		wantRefusal(t, revert("large"), "free disk space")

		dropSnapshot(m.copyOn(primary, "wal"), m.snapshot("a"))
		m.run(time.Second)
		wantRefusal(t, revert("a"), "skein volume move wal -n default --to "+mirror)

		m.PowerOff(mirror)
		m.run(30 * time.Second)
		wantRefusal(t, revert("a"), "only on node "+mirror+", which is down")

		if m.OnlyPod().UID != pod || m.OnlyPod().DeletionTimestamp != nil {
			t.Error("a refused revert has stopped the Pod")
		}
	})
}

// The recovered store lists a revert as running, although the Pod has written since it ended.
func TestRecoveryDoesNotRepeatRevert(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, _ string) {
		m.snapshot("a")
		m.holdReverts = true
		m.startRevert("a")
		oldData := m.VolumeStateOf("data")
		oldWAL := m.VolumeStateOf("wal")
		m.holdReverts = false
		m.run(time.Minute)

		m.StopLeader()
		m.Put(oldData)
		m.Put(oldWAL)
		clear(m.reverted)
		m.holdReverts = true // a node repeats nothing in the same epoch
		m.Configure(func(cfg *leader.Config) { cfg.Generation = func() uint64 { return 1 } })
		m.StartLeader()
		m.run(time.Minute)

		m.holdReverts = false
		m.run(time.Minute)
		m.wantReverted("", "data", "wal")
		m.wantPodOn(primary)
	})
}

func TestRevertIsRetriedIfNeitherSideCanBeReached(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, _ string) {
		id := m.snapshot("a")
		m.holdReverts = true
		m.startRevert("a")
		fallback := m.VolumeStateOf("wal").Mirror.Revert.Fallback
		for _, target := range []string{id, fallback} {
			m.revertErrors[m.VolumeOf("wal").Name+"/"+target] = "no room"
		}
		m.holdReverts = false
		m.run(time.Minute)
		if revert := m.VolumeStateOf("data").Mirror.Revert; revert == nil || revert.Problem == "" || m.ReadyPods("db") > 0 {
			t.Fatalf("the intent is %+v with %d ready Pods, want a problem and none", revert, m.ReadyPods("db"))
		}

		clear(m.revertErrors)
		m.run(time.Minute)
		m.wantReverted(m.reverted[m.VolumeOf("data").Name], "data", "wal")
		m.wantPodOn(primary)
	})
}

// After a recovery, the store may lack the intent.
func TestUnknownRevertIsResumed(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, _ string) {
		target := m.snapshot("a")
		fallback := m.snapshot("b")
		m.copyOn(primary, "data").Snapshots.Reverting = []string{target, fallback}
		m.run(time.Minute)

		m.wantReverted(target, "data", "wal")
		m.wantPodOn(primary)
	})
}
