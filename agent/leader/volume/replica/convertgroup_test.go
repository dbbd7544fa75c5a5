package replica_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/volume/replica/reports"
	"github.com/skein-dev/skein/agent/object/storage"
)

// convertTwoDirectories runs a Pod with the directories "data" and "wal", and starts to convert both.
func (m *mirrorNodes) convertTwoDirectories() {
	m.T.Helper()
	claims := []string{"data", "wal"}
	m.EditNode(m.Self, func(n *corev1.Node) { n.Spec.Unschedulable = true })
	for _, claim := range claims {
		m.PutClaim(claim, corev1.ReadWriteOnce)
	}
	m.Deploy("db", 1, "db:v1", leadertest.MountClaims(claims...), leadertest.Recreate)
	m.run(10 * time.Second)

	own := map[string]int64{m.VolumeOf("data").Name: 1, m.VolumeOf("wal").Name: 1}
	if _, err := m.Leader().PlaceVolumes(m.VolumeNode("data"), reports.Places{Own: own}); err != nil {
		m.T.Fatal(err)
	}
	m.run(time.Second)

	for _, claim := range claims {
		if err := m.Leader().ConvertVolume(m.Ctx, leadertest.ClaimKey(claim), storage.ToMirrored); err != nil {
			m.T.Fatal(err)
		}
	}
	m.run(2 * time.Second)
}

// reportConversion is like progress, for any claim.
func (m *mirrorNodes) reportConversion(claim string, p storage.ConversionProgress) {
	owner := m.VolumeNode(claim)
	p.Since = m.AssignmentOf(owner).Mirrors[m.VolumeOf(claim).Name].Conversion.Since
	m.copyOn(owner, claim).Conversion = p
	m.run(10 * time.Second)
}

// inBothOrders runs a test with each of two converting claims as the first to be copied.
func inBothOrders(t *testing.T, test func(m *mirrorNodes, fast, slow string)) {
	t.Helper()
	for fast, slow := range map[string]string{"data": "wal", "wal": "data"} {
		t.Run(fast+" first", func(t *testing.T) {
			withMirrors(t, 3, func(m *mirrorNodes) {
				m.convertTwoDirectories()
				test(m, fast, slow)
			})
		})
	}
}

func TestConversionsOfOnePodRestartItOnce(t *testing.T) {
	t.Parallel()
	inBothOrders(t, func(m *mirrorNodes, fast, slow string) {
		owner := m.VolumeNode(fast)
		pod := m.OnlyPod().UID

		m.reportConversion(fast, copyReady)
		if m.ReadyPods("db") != 1 || m.OnlyPod().UID != pod {
			m.T.Fatalf("the Pod was stopped before %s was copied", slow)
		}

		m.reportConversion(slow, copyReady)
		m.reportConversion(fast, copyDone)
		if m.AppPodsByNode("db")[owner] != 0 {
			m.T.Fatalf("a Pod runs before the final copy of %s is done", slow)
		}

		m.reportConversion(slow, copyDone)
		m.wantPodOn(owner)
		for _, claim := range []string{fast, slow} {
			if !storage.OwnershipOf(m.VolumeOf(claim)).Mirrored {
				m.T.Errorf("%s is not mirrored; events: %v", claim, m.Events(claim))
			}
		}
	})
}

func TestFailedConversionDoesNotBlockItsGroup(t *testing.T) {
	t.Parallel()
	inBothOrders(t, func(m *mirrorNodes, fast, slow string) {
		m.reportConversion(fast, copyReady)
		m.reportConversion(slow, storage.ConversionProgress{Problem: "no space", Full: true})
		if move := m.VolumeStateOf(fast).Move; move == nil || !move.Stopping {
			m.T.Fatalf("%s has the move %+v, want it to stop the Pods", fast, move)
		}

		m.reportConversion(fast, copyDone)
		m.wantPodOn(m.VolumeNode(fast))
		if !storage.OwnershipOf(m.VolumeOf(fast)).Mirrored || storage.OwnershipOf(m.VolumeOf(slow)).Mirrored {
			m.T.Errorf("want only %s to be mirrored; events: %v and %v", fast, m.Events(fast), m.Events(slow))
		}
	})
}
