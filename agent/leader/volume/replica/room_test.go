package replica_test

import (
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func (m *mirrorNodes) roomPolicy(claim string) mirrorstate.RoomPolicy {
	return m.AssignmentOf(m.VolumeNode(claim)).Mirrors[m.VolumeOf(claim).Name].Room
}

func TestNodesLearnRanksOfSnapshots(t *testing.T) {
	withShop(t, func(s *shop) {
		s.release(1, 2, 3)
		s.snapshot("mine")

		mirror := s.VolumeStateOf("data").Mirror
		nextDay := mirror.SnapshotNamed("before-release-3").At.Add(24 * time.Hour)
		for name, want := range map[string]mirrorstate.Priority{
			"before-release-2": {Rank: mirrorstate.RankOlder},
			"before-release-3": {Rank: mirrorstate.RankWayBack, SparedUntil: nextDay},
			"mine":             {Rank: mirrorstate.RankUser},
		} {
			got := s.roomPolicy("data").Snapshots[mirror.SnapshotNamed(name).ID]
			if got.Rank != want.Rank || !got.SparedUntil.Equal(want.SparedUntil) {
				t.Errorf("%s has the priority %+v, want %+v", name, got, want)
			}
		}
	})
}

func TestFullPreviewStaysOnItsNodes(t *testing.T) {
	withMirrors(t, 4, func(m *mirrorNodes) {
		primary, mirror := m.deployThin("data")
		m.Put(&cluster.ProjectCopy{ObjectMeta: metav1.ObjectMeta{Name: "default", UID: "copy"}, Source: "shop"})
		m.reportThin(m.spare(primary, mirror), roomy)

		m.fillUp(primary, "data")
		m.run(30 * time.Second)
		m.fillUp(mirror, "data")
		m.run(30 * time.Second)

		record := m.VolumeStateOf("data").Mirror.Record
		if record.PrimaryNode() != primary || len(record.Members) != 2 || record.On(mirror).Image == "" {
			t.Errorf("the record is %+v, want the copies to stay on %s and %s", record, primary, mirror)
		}
		if policy := m.roomPolicy("data"); !policy.Preview {
			t.Errorf("the policy is %+v, want that of a preview", policy)
		}
	})
}

func TestReplacementOfMirrorOutlastsBriefRoom(t *testing.T) {
	withMirrors(t, 4, func(m *mirrorNodes) {
		primary, mirror := m.deployThin("data")
		third := m.spare(primary, mirror)
		newCopy := third + "/" + m.VolumeOf("data").Name
		m.behind[newCopy] = true
		m.reportThin(third, roomy)
		m.reportThin(mirror, atHeadroom)
		m.copyOn(primary, "data").Exhausted = true
		m.run(15 * time.Second)

		m.copyOn(primary, "data").Exhausted = false // a log was rotated during the resync
		m.run(15 * time.Second)
		m.behind[newCopy] = false
		m.run(15 * time.Second)
		m.want("data", primary, third)
	})
}

func TestExhaustedVolumeGetsMirrorWithRoom(t *testing.T) {
	withMirrors(t, 4, func(m *mirrorNodes) {
		primary, mirror := m.deployThin("data")
		third := m.spare(primary, mirror)
		m.reportThin(third, roomy)
		m.reportThin(mirror, atHeadroom)
		m.copyOn(primary, "data").Exhausted = true
		m.run(30 * time.Second)
		m.want("data", primary, third)
	})
}
