package replica_test

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

func TestEveryDrainMovesMirroredVolumes(t *testing.T) {
	t.Parallel()
	for name, leave := range map[string]func(*mirrorNodes, string){
		"drain":    func(m *mirrorNodes, node string) { m.Drain(node, time.Minute, false) },
		"shutdown": func(m *mirrorNodes, node string) { m.AnnounceShutdown(node, time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			withMirrors(t, 4, func(m *mirrorNodes) {
				m.putMirroredClaim("data", nil)
				m.putMirroredClaim("wal", nil)
				primary, mirror := m.deploy("data", "wal")
				leave(m, primary)
				m.run(15 * time.Second)
				m.want("data", mirror, primary)
				m.want("wal", mirror, primary)
				m.wantPodOn(mirror)
				if f := m.VolumeStateOf("data").Mirror.Failover; f != nil {
					t.Errorf("the move was recorded as the failover %+v", f)
				}
			})
		})
	}
}

func TestPlainDrainLeavesPodWithoutCompleteMirrors(t *testing.T) {
	t.Parallel()
	for name, directory := range map[string]bool{"stale mirror": false, "directory": true} {
		t.Run(name, func(t *testing.T) {
			withMirrors(t, 3, func(m *mirrorNodes) {
				m.putMirroredClaim("data", nil)
				if directory {
					m.PutClaim("wal", corev1.ReadWriteOnce)
				} else {
					m.putMirroredClaim("wal", nil)
				}
				primary, mirror := m.deploy("data", "wal")
				m.behind[mirror] = !directory
				m.run(time.Second)
				pod := m.OnlyPod().UID
				m.Drain(primary, time.Minute, false)
				m.run(30 * time.Second)
				m.wantPodOn(primary)
				if m.OnlyPod().UID != pod || m.VolumeStateOf("data").Move != nil {
					t.Errorf("the drain started the move %+v", m.VolumeStateOf("data").Move)
				}
			})
		})
	}
}

func TestRemovedNodeIsReplacedAtOnce(t *testing.T) {
	t.Parallel()
	for _, role := range []string{"primary", "mirror"} {
		t.Run(role, func(t *testing.T) {
			withMirrors(t, 4, func(m *mirrorNodes) {
				m.putMirroredClaim("data", nil)
				removed, kept := m.deploy("data")
				spare := slices.DeleteFunc(slices.Clone(m.names), func(n string) bool { return n == m.Self || n == removed || n == kept })[0]
				if role == "mirror" {
					removed, kept = kept, removed
				}
				m.PowerOff(removed)
				m.Delete(state.Key{Kind: object.KindNode, Name: removed})
				m.run(30 * time.Second)
				m.want("data", kept, spare)
				m.wantPodOn(kept)
				if len(m.record("data").Members) != 2 {
					t.Errorf("members = %v, want two", m.record("data").Members)
				}
			})
		})
	}
}

func TestOnlyMirrorsOfUnknownVolumesAreRemoved(t *testing.T) {
	withMirrors(t, 3, func(m *mirrorNodes) {
		m.putMirroredClaim("data", nil)
		primary, mirror := m.deploy("data")
		for _, node := range []string{primary, mirror} {
			orphan := *m.copyOn(node, "data")
			orphan.Volume = "pvc-unknown"
			m.copies[node] = map[string]*storage.MirrorCopy{orphan.Volume: &orphan, m.VolumeOf("data").Name: m.copyOn(node, "data")}
		}

		m.run(23 * time.Hour)
		if len(m.copies[mirror]) != 2 {
			t.Fatal("the mirror was removed within a day")
		}

		m.run(2 * time.Hour)
		if len(m.copies[mirror]) != 1 || len(m.copies[primary]) != 2 {
			t.Errorf("the mirror's node has %d copies and the primary's has %d, want 1 and 2", len(m.copies[mirror]), len(m.copies[primary]))
		}
	})
}
