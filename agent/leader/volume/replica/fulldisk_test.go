package replica_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/failover"
)

// fillUp makes the copy of a claim on a node run out of room. As a mirror, it leaves the set.
func (m *mirrorNodes) fillUp(node, claim string) {
	m.reportThin(node, atHeadroom)
	m.copyOn(node, claim).Full = true
	m.behind[node+"/"+m.VolumeOf(claim).Name] = true
}

func (m *mirrorNodes) freeUp(node, claim string) {
	m.reportThin(node, roomy)
	m.copyOn(node, claim).Full = false
	m.behind[node+"/"+m.VolumeOf(claim).Name] = false
}

func TestFullPrimaryFailsOverWithItsGroup(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		primary, mirror := m.deployThin("data", "wal")
		m.fillUp(primary, "wal")
		m.run(15 * time.Second)

		m.want("data", mirror, primary)
		m.want("wal", mirror)
		m.wantPodOn(mirror)
		f := m.VolumeStateOf("wal").Mirror.Failover
		if f.Forced || f.Cause != "the disk of node "+primary+" is full" {
			t.Errorf("recorded failover = %+v, want one without loss, for a full disk", f)
		}

		m.fillUp(mirror, "data")
		m.run(10 * time.Minute)
		m.wantPodOn(mirror)
		if last := m.VolumeStateOf("wal").Mirror.Failover; !last.At.Equal(f.At) {
			t.Errorf("with both disks full, the volume failed over again: %+v", last)
		}
	})
}

func TestBrieflyFullPrimaryStays(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		primary, mirror := m.deployThin("data")
		pod := m.OnlyPod().UID

		for range 3 {
			m.fillUp(primary, "data")
			m.run(3 * time.Second)
			m.freeUp(primary, "data")
			m.run(time.Second)
		}
		m.want("data", primary, mirror)
		if m.OnlyPod().UID != pod {
			t.Error("the Pod was replaced")
		}
	})
}

func TestFullPrimaryWaitsUntilItsMirrorHasRoom(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		primary, mirror := m.deployThin("data")
		pod := m.OnlyPod().UID
		m.reportThin(mirror, atHeadroom) // it receives no writes, so its copy is not full
		m.fillUp(primary, "data")
		m.run(10 * time.Minute)

		m.want("data", primary, mirror)
		if events := m.Events("data"); m.OnlyPod().UID != pod || events["FailoverImpossible"] > 0 {
			t.Errorf("the events are %v; want the same Pod, and no warning about a failover", events)
		}

		m.reportThin(mirror, roomy)
		m.run(15 * time.Second)
		m.want("data", mirror)
		m.wantPodOn(mirror)
	})
}

func TestFullVolumeReachesThirdNode(t *testing.T) {
	withMirrors(t, 4, func(m *mirrorNodes) {
		primary, mirror := m.deployThin("data")
		third := m.spare(primary, mirror)
		m.reportThin(third, 25*gib) // too little for the data, after the headroom
		m.reportThin(mirror, atHeadroom)
		m.fillUp(primary, "data")
		m.run(time.Minute)
		m.want("data", primary, mirror)

		m.reportThin(third, roomy)
		m.run(30 * time.Second)
		m.wantPodOn(third)
		if f := m.VolumeStateOf("data").Mirror.Failover; f == nil || f.To != third || f.Forced {
			t.Errorf("recorded failover = %+v, want one to %s without loss", f, third)
		}
	})
}

func TestFullMirrorIsReplacedWithItsGroup(t *testing.T) {
	for _, full := range []string{"data", "wal"} {
		t.Run(full, func(t *testing.T) {
			withMirrors(t, 4, func(m *mirrorNodes) {
				primary, mirror := m.deployThin("data", "wal")
				third := m.spare(primary, mirror)
				m.reportThin(third, 45*gib) // room for only one of the two
				m.fillUp(mirror, full)
				m.run(time.Minute)
				if copies := m.AssignmentOf(third).Mirrors; len(copies) > 0 {
					t.Fatalf("node %s got %d copies, but has no room for the group", third, len(copies))
				}

				m.reportThin(third, roomy)
				m.run(15 * time.Second)
				m.want("data", primary, third)
				m.want("wal", primary, third)
				if copies := m.AssignmentOf(mirror).Mirrors; len(copies) > 0 {
					t.Errorf("the full node still has %d copies", len(copies))
				}
			})
		})
	}
}

func TestFullMirrorRejoins(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		primary, mirror := m.deployThin("data")
		image := m.record("data").On(mirror).Image
		m.fillUp(mirror, "data")
		m.run(10 * time.Minute)
		m.want("data", primary)

		m.freeUp(mirror, "data")
		m.run(5 * time.Second)
		m.want("data", primary, mirror)
		if m.record("data").On(mirror).Image != image {
			t.Error("the mirror started again without its data")
		}
	})
}

func TestDeletedVolumeGivesUpMirrorOnFullDisk(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		primary, mirror := m.deployThin("data")
		m.deleteData()
		m.run(2 * time.Minute)
		if len(m.AssignmentOf(mirror).Mirrors) != 1 {
			t.Fatal("a node with room has lost its copy")
		}

		m.reportThin(mirror, atHeadroom)
		m.run(2 * time.Minute)
		if onPrimary, onMirror := len(m.AssignmentOf(primary).Mirrors), len(m.AssignmentOf(mirror).Mirrors); onPrimary != 1 || onMirror != 0 {
			t.Errorf("the primary's node has %d copies and the full one has %d, want 1 and 0", onPrimary, onMirror)
		}
	})
}

func TestForecastForFullCopies(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		primary, mirror := m.deployThin("data")
		wantForecast(m.T, m.Predict(primary), failover.Interrupted, "", failover.LossNone)

		m.reportThin(mirror, atHeadroom)
		got := m.Predict(primary)
		wantForecast(m.T, got, failover.Down, "volume", failover.LossNone)
		if reason := got.GetWorkloads()[0].GetPods()[0].GetReason(); !strings.Contains(reason, "the disk of node "+mirror+" is full") {
			t.Errorf("the Pod would wait because %q, want the mirror's disk", reason)
		}

		m.fillUp(mirror, "data")
		m.run(time.Second)
		wantForecast(m.T, m.Predict(primary), failover.Down, "mirror", failover.LossSinceReplica)
	})
}
