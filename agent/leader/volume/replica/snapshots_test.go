package replica_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica/failover"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// cut plays a primary that takes a snapshot on all copies in sync.
func (m *mirrorNodes) cut(primary *storage.MirrorCopy, request storage.NodeCut) {
	if request.ID == "" || request.ID == primary.Cut.ID || request.Epoch != primary.Epoch {
		return
	}

	primary.Cut = storage.Outcome{ID: request.ID}
	for _, member := range primary.Record.Members {
		if member.InSync {
			addSnapshot(m.copies[member.Node][primary.Volume], request.ID)
		}
	}
}

func addSnapshot(c *storage.MirrorCopy, id string) {
	snapshot := mirrorstate.Snapshot{ID: id, Time: time.Now(), RoomToRevert: 8 << 10}
	c.Snapshots.List = append(slices.Clone(c.Snapshots.List), snapshot) // the leader shares the old list
}

func dropSnapshot(c *storage.MirrorCopy, id string) {
	isIt := func(snapshot mirrorstate.Snapshot) bool { return snapshot.ID == id }
	c.Snapshots.List = slices.DeleteFunc(slices.Clone(c.Snapshots.List), isIt)
}

func (m *mirrorNodes) deleteSnapshots(node string, byVolume map[string][]string) {
	for volume, ids := range byVolume {
		for _, id := range ids {
			if c := m.copies[node][volume]; c != nil {
				dropSnapshot(c, id)
			}
			m.retired[node] = slices.DeleteFunc(m.retired[node], func(c storage.RetiredCopy) bool { return c.ID == id })
		}
	}
}

// withDatabase runs a test with one Pod that uses the mirrored claims data and wal.
func withDatabase(t *testing.T, test func(m *mirrorNodes, primary, mirror string)) {
	t.Helper()
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		m.putMirroredClaim("wal", nil)
		primary, mirror := m.deploy("data", "wal")
		test(m, primary, mirror)
	})
}

// snapshot takes a snapshot of the claim data, and returns its ID.
func (m *mirrorNodes) snapshot(name string) string {
	m.T.Helper()
	plan, err := m.Leader().TakeSnapshot(m.Ctx, leadertest.ClaimKey("data"), storage.SnapshotRequest{Name: name})
	if err != nil {
		m.T.Fatal(err)
	}
	m.run(time.Second)
	return plan.ID
}

// wantSnapshots checks the ready snapshots of a claim, each as "NAME on [NODES]".
func (m *mirrorNodes) wantSnapshots(claim string, want ...string) {
	m.T.Helper()
	var got []string
	for _, snapshot := range m.VolumeStateOf(claim).Mirror.Snapshots {
		if snapshot.Phase == storage.SnapshotReady {
			got = append(got, on(snapshot.Name, snapshot.Nodes...))
		}
	}
	if !slices.Equal(got, want) {
		m.T.Fatalf("%s has the snapshots %q, want %q; events: %v", claim, got, want, m.Events(claim))
	}
}

func on(name string, nodes ...string) string {
	return fmt.Sprint(name, " on ", slices.Sorted(slices.Values(nodes)))
}

// wantRefusal checks that the message and the hint of an error contain a text.
func wantRefusal(t *testing.T, err error, text string) {
	t.Helper()
	refusal, ok := errors.AsType[*store.Error](err)
	if !ok || !strings.Contains(refusal.Message+"; "+refusal.Hint, text) {
		t.Errorf("got the error %#v, want a refusal with %q", err, text)
	}
}

func TestSnapshotCoversGroupAndSurvivesFailover(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		m.snapshot("a")
		m.wantSnapshots("data", on("a", primary, mirror))
		m.wantSnapshots("wal", on("a", primary, mirror))

		m.PowerOff(primary)
		m.run(5 * time.Second)
		m.snapshot("b")
		m.wantSnapshots("wal", on("a", primary, mirror), on("b", mirror))
	})
}

func TestRepeatedRequestTakesOneSnapshot(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		for range 2 {
			request := storage.SnapshotRequest{Name: "a", Request: "r1"}
			plan, err := m.Leader().TakeSnapshot(m.Ctx, leadertest.ClaimKey("data"), request)
			if err != nil || !slices.Equal(plan.Claims, []string{"data", "wal"}) {
				t.Fatalf("TakeSnapshot = %+v, %v; want one of data and wal", plan, err)
			}
			m.run(time.Second)
		}
		m.wantSnapshots("data", on("a", primary, mirror))
	})
}

func TestSnapshotRequestsAreChecked(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, _, mirror string) {
		take := func(name string) error {
			_, err := m.Leader().TakeSnapshot(m.Ctx, leadertest.ClaimKey("data"), storage.SnapshotRequest{Name: name})
			return err
		}

		m.snapshot("a")
		wantRefusal(t, take("a"), "already has a snapshot named a")
		wantRefusal(t, take("../a"), "not a valid name")
		wantRefusal(t, m.Leader().ConvertVolume(m.Ctx, leadertest.ClaimKey("wal"), storage.ToDirectory), "--delete")

		for range storage.MaxSnapshots - 1 {
			m.snapshot("")
		}
		wantRefusal(t, take("b"), "the limit")

		m.copyOn(mirror, "data").Snapshots = mirrorstate.Snapshots{}
		m.run(time.Second)
		wantRefusal(t, take("b"), "has not opened its copy")
	})
}

func TestConversionDoesNotDiscardDataFromBeforeScrub(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, _, mirror string) {
		addSnapshot(m.copyOn(mirror, "data"), mirrorstate.ScrubPrefix+"x")
		m.run(time.Second)

		err := m.Leader().ConvertVolume(m.Ctx, leadertest.ClaimKey("data"), storage.ToDirectory)
		wantRefusal(t, err, "--delete")
	})
}

func TestDirectoryHasNoSnapshots(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		m.PutClaim("uploads", corev1.ReadWriteOnce)
		m.deploy("data", "uploads")

		_, err := m.Leader().TakeSnapshot(m.Ctx, leadertest.ClaimKey("uploads"), storage.SnapshotRequest{})
		wantRefusal(t, err, "skein volume mirror uploads -n default")

		plan, err := m.Leader().TakeSnapshot(m.Ctx, leadertest.ClaimKey("data"), storage.SnapshotRequest{})
		if err != nil || !slices.Equal(plan.LeftOut, []string{"uploads"}) {
			t.Errorf("TakeSnapshot = %+v, %v; want uploads to be left out", plan, err)
		}
	})
}

func TestInterruptedSnapshotIsDeleted(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		plan, err := m.Leader().TakeSnapshot(m.Ctx, leadertest.ClaimKey("data"), storage.SnapshotRequest{})
		if err != nil {
			t.Fatal(err)
		}
		addSnapshot(m.copyOn(mirror, "wal"), plan.ID) // only this copy has got the cut
		m.PowerOff(primary)
		m.run(10 * time.Second)

		m.wantSnapshots("wal")
		if failure := m.VolumeStateOf("data").Mirror.SnapshotFailure; failure == nil || failure.ID != plan.ID {
			t.Errorf("the recorded failure is %+v", failure)
		}
		if m.copyOn(mirror, "wal").Snapshots.Has(plan.ID) {
			t.Error("the mirror still has its part of the snapshot")
		}
	})
}

func TestDeletionReachesNodeThatWasDown(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, _, mirror string) {
		id := m.snapshot("a")
		m.PowerOff(mirror)
		claims, err := m.Leader().DeleteSnapshot(m.Ctx, leadertest.ClaimKey("wal"), "a")
		if err != nil || len(claims) != 2 {
			t.Fatalf("DeleteSnapshot = %v, %v; want both claims", claims, err)
		}
		m.run(time.Hour)

		m.Restore(mirror)
		m.run(20 * time.Minute)
		if listed := m.VolumeStateOf("data").Mirror.Snapshots; len(listed) > 0 || m.copyOn(mirror, "data").Snapshots.Has(id) {
			t.Errorf("the list is %+v and the mirror has %+v, want nothing", listed, m.copyOn(mirror, "data").Snapshots)
		}
	})
}

func TestDroppedSnapshotIsAnnounced(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		id := m.snapshot("a")
		for i, node := range []string{primary, mirror} {
			c := m.copyOn(node, "data")
			dropSnapshot(c, id)
			c.Snapshots.Lost = []mirrorstate.LostSnapshot{{ID: id, Cause: "no room"}}
			m.run(5 * time.Second)
			if got := m.Events("data")["SnapshotLost"]; got == 0 {
				t.Errorf("no event after %d nodes have dropped the snapshot", i+1)
			}
			if lost := m.VolumeStateOf("data").Mirror.LostSnapshots; len(lost) != i {
				t.Errorf("after %d nodes have dropped the snapshot, the lost ones are %+v", i+1, lost)
			}
		}
		m.wantSnapshots("data")
		m.wantSnapshots("wal", on("a", primary, mirror))
	})
}

func TestLostSnapshotIsRecordedForADay(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		id := m.snapshot("a")
		for _, node := range []string{primary, mirror} {
			c := m.copyOn(node, "data")
			dropSnapshot(c, id)
			c.Snapshots.Lost = []mirrorstate.LostSnapshot{{ID: id, Cause: "no room"}}
		}
		m.run(5 * time.Second)

		aged := m.VolumeStateOf("data")
		lost := aged.Mirror.LostSnapshots
		if len(lost) != 1 || lost[0].Name != "a" || lost[0].Cause != "no room" {
			t.Fatalf("the lost snapshots are %+v, want a with its cause", lost)
		}

		lost[0].At = lost[0].At.Add(-storage.KeepLostSnapshot)
		m.Put(aged)
		m.run(2 * time.Minute)
		if left := m.VolumeStateOf("data").Mirror.LostSnapshots; len(left) > 0 {
			t.Errorf("after a day, the lost snapshots are %+v", left)
		}
	})
}

func TestDataThatNodesKeepIsListedForSevenDays(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		m.snapshot("mine")
		stamp := time.Now().UTC().Format("20060102-150405")
		addSnapshot(m.copyOn(mirror, "data"), mirrorstate.ScrubPrefix+"x")
		retired := storage.RetiredCopy{Volume: m.VolumeOf("data").Name, ID: mirrorstate.RetiredPrefix + "1", At: time.Now().Add(time.Hour)}
		m.retired[m.Self] = []storage.RetiredCopy{retired}
		m.run(time.Second)

		retiredName := "failover-" + retired.At.UTC().Format("20060102-150405")
		m.wantSnapshots("data", on("mine", primary, mirror), on("scrub-"+stamp, mirror), on(retiredName, m.Self))

		// Virtual time passes slowly with a cluster, so the records are aged instead.
		aged := m.VolumeStateOf("data")
		for i := range aged.Mirror.Snapshots {
			if expires := &aged.Mirror.Snapshots[i].Expires; !expires.IsZero() {
				*expires = expires.Add(-storage.KeepDeleted - time.Hour)
			}
		}
		m.Put(aged)
		m.run(2 * time.Minute)

		m.wantSnapshots("data", on("mine", primary, mirror))
		if left := m.copyOn(mirror, "data").Snapshots.List; len(left) != 1 || len(m.retired[m.Self]) > 0 {
			t.Errorf("the nodes still have %+v and %+v", left, m.retired[m.Self])
		}
	})
}

// startResync leaves the mirror of wal in the middle of a resync, after that of data has finished.
func (m *mirrorNodes) startResync(mirror string) {
	m.copyOn(mirror, "wal").Failed = true
	m.run(time.Second)
	m.behind[mirror+"/"+m.VolumeOf("wal").Name] = true
	m.copyOn(mirror, "wal").Failed = false
	m.copyOn(mirror, "wal").Partial = true
	for _, claim := range []string{"data", "wal"} {
		addSnapshot(m.copyOn(mirror, claim), mirrorstate.ResyncPrefix+claim)
	}
	m.run(5 * time.Second)
}

func TestResyncSnapshotIsKeptUntilGroupIsInSync(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, _, mirror string) {
		m.startResync(mirror)
		if _, kept := m.copyOn(mirror, "data").Snapshots.Resync(); !kept {
			t.Fatal("data has lost its snapshot while wal is resyncing")
		}
		m.wantSnapshots("data")

		if err := m.Leader().SkipResyncSnapshot(m.Ctx, leadertest.ClaimKey("data")); err != nil {
			t.Fatal(err)
		}
		safeResync := func() bool { return m.AssignmentOf(mirror).Mirrors[m.VolumeOf("wal").Name].SafeResync }
		if safeResync() {
			t.Error("the resync still needs a snapshot")
		}

		clear(m.behind)
		m.copyOn(mirror, "wal").Partial = false
		m.run(5 * time.Second)
		if left := m.copyOn(mirror, "data").Snapshots.List; len(left) > 0 || !safeResync() {
			t.Errorf("after the resync, the mirror has %+v and SafeResync is %v", left, safeResync())
		}
	})
}

func TestForcedFailoverReturnsGroupToBeforeResync(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		m.startResync(mirror)
		old := *m.copyOn(primary, "wal")
		m.PowerOff(primary)
		m.run(10 * time.Second)

		m.holdReverts = true
		if _, err := m.Leader().FailoverVolume(m.Ctx, leadertest.ClaimKey("data"), failover.Force); err != nil {
			t.Fatal(err)
		}
		m.run(10 * time.Second)
		if got := m.AppPodsByNode("db"); got[mirror] > 0 {
			t.Fatal("the Pod has started on a half-written file system")
		}

		m.holdReverts = false
		m.run(10 * time.Second)
		m.wantPodOn(mirror)
		m.wantReverted(mirrorstate.ResyncPrefix+"data", "data")
		m.wantReverted(mirrorstate.ResyncPrefix+"wal", "wal")
		if m.VolumeStateOf("data").Mirror.LastRevert.SetAside == "" {
			t.Error("the newer data of the volume that was in sync was not kept")
		}

		wal := m.VolumeStateOf("wal").Mirror
		if !storage.Diverged(old.Record, wal.Record, wal.ForcedEpoch) || storage.Diverged(wal.Record, wal.Record, wal.ForcedEpoch) {
			t.Errorf("with ForcedEpoch %d, only the copy of epoch %d should have diverged", wal.ForcedEpoch, old.Record.Epoch)
		}
	})
}
