package replica_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func (m *mirrorNodes) wantTrialChecks(notReady, filling string) {
	m.T.Helper()
	m.run(2 * time.Second)
	volumes := m.Leader().TrialVolumes()
	matches := func(got, want string) bool { return strings.Contains(got, want) && (got == "") == (want == "") }

	if got := volumes.ReadyForTrial(m.Ctx, "default", []string{"data"}); !matches(got, notReady) {
		m.T.Errorf("ReadyForTrial = %q, want %q", got, notReady)
	}
	if got := volumes.FillingDisk("default", []string{"data"}); !matches(got, filling) {
		m.T.Errorf("FillingDisk = %q, want %q", got, filling)
	}
}

func TestSingleCopyIsReadyForTrialWhileItHasRoom(t *testing.T) {
	withMirrors(t, 1, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		m.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
		m.run(10 * time.Second)
		m.wantTrialChecks("", "")

		m.reportThin(m.VolumeNode("data"), 0)
		m.wantTrialChecks("too little disk space", "running out of disk space")
	})
}

func TestTrialWaitsForOtherWork(t *testing.T) {
	for want, start := range map[string]func(m *mirrorNodes, mirror string){
		"not in sync": func(m *mirrorNodes, mirror string) { m.behind[mirror] = true },
		"being reverted": func(m *mirrorNodes, _ string) {
			m.snapshot("a")
			m.holdReverts = true
			m.startRevert("a")
		},
		"a backup is in progress": func(m *mirrorNodes, _ string) {
			m.StopLeader()
			m.Configure(func(c *leader.Config) { c.DataWork = func(string, []string) string { return "a backup" } })
			m.StartLeader()
		},
	} {
		t.Run(want, func(t *testing.T) {
			withDatabase(t, func(m *mirrorNodes, _, mirror string) {
				m.wantTrialChecks("", "")
				start(m, mirror)
				m.wantTrialChecks(want, "")
			})
		})
	}
}

func TestOnlyTheTrialChangesClosedVolumes(t *testing.T) {
	withDatabase(t, func(m *mirrorNodes, primary, mirror string) {
		id := m.snapshot("a")
		m.CloseProject("wal") // in the group of data
		data := leadertest.ClaimKey("data")

		_, err := m.Leader().MoveVolume(m.Ctx, data, mirror)
		wantRefusal(t, err, "trial")
		_, err = m.requestRevert(storage.RevertRequest{Name: "a"})
		wantRefusal(t, err, "trial")
		_, err = m.Leader().TakeSnapshot(m.Ctx, data, storage.SnapshotRequest{Name: "b"})
		wantRefusal(t, err, "trial")
		wantRefusal(t, m.Leader().ConvertVolume(m.Ctx, data, storage.ToDirectory), "trial")

		// A trial stops the Pods before it reverts.
		m.EditDeployment("db", func(d *appsv1.Deployment) { d.Spec.Replicas = new(int32) })
		m.run(5 * time.Second)
		m.PowerOff(primary)
		m.run(30 * time.Second)
		_, err = m.Leader().ReleaseVolumes().RevertForUndo(m.Ctx, storage.UndoRevertRequest{
			Namespace: "default", Request: "undo", Claims: []storage.ReleaseClaim{{Claim: "data", Snapshot: id}, {Claim: "wal", Snapshot: id}},
		})
		if err != nil {
			t.Fatal(err)
		}
		m.run(10 * time.Second)
		m.wantReverted(id, "data", "wal")
	})
}

func TestStuckTrialKeepsItsSnapshot(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1, 2)
		h := s.project()
		h.Trial = &release.Trial{
			ID: "t", Number: 2, Previous: 1, Claims: []string{"data"}, Phase: release.TrialUndoing,
			Verdict: release.VerdictAborted, Problem: &release.Problem{}, Generation: 1, // from before a recovery
		}
		s.Put(h)
		s.run(5 * time.Second)

		const name = "before-release-2"
		if got := s.roomPolicy("data").Snapshots[s.snapshotNamed(name).ID]; got.Rank != mirrorstate.RankTrial {
			t.Errorf("the snapshot has the priority %+v, want the highest", got)
		}
		_, err := s.Leader().DeleteSnapshot(s.Ctx, leadertest.ClaimKey("data"), name)
		wantRefusal(t, err, "needs snapshot "+name)
		s.startRevert(name) // a user may repair the project
	})
}
