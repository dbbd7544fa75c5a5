package replica_test

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/rebalance"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

var grownApps = []string{"a", "b", "c", "d"}

// deployGrownApps runs a Deployment with a claim of the same name for each of grownApps.
func (m *mirrorNodes) deployGrownApps() {
	for _, app := range grownApps {
		m.putMirroredClaim(app, nil)
		m.Deploy(app, 1, "db:v1", leadertest.MountClaims(app), leadertest.Recreate)
	}
	m.run(time.Minute)
}

// growToThree adds n2 and n3. The latter reports its resources only after a delay.
func (m *mirrorNodes) growToThree(delay time.Duration) {
	var resources corev1.ResourceList
	m.Join("n2", addDisk)
	m.Join("n3", addDisk, func(n *corev1.Node) {
		n.CreationTimestamp = metav1.Now()
		resources = n.Status.Allocatable
		n.Status.Allocatable = nil
	})
	m.names = append(m.names, "n2", "n3")
	m.run(delay)

	m.EditNode("n3", func(n *corev1.Node) { n.Status.Allocatable = resources })
	m.run(time.Minute)
}

func TestGrowthSpreadsMirrorsAndKeepsPods(t *testing.T) {
	t.Parallel()
	for delay, want := range map[time.Duration]map[string]int{
		5 * time.Second:  {"n1": 4, "n2": 2, "n3": 2},
		40 * time.Second: {"n1": 4, "n2": 4}, // the mirrors do not wait that long
	} {
		t.Run(delay.String(), func(t *testing.T) {
			withMirrors(t, 1, func(m *mirrorNodes) {
				m.deployGrownApps()
				before := m.PodUIDs()
				m.growToThree(delay)

				got := map[string]int{}
				for _, app := range grownApps {
					for _, member := range m.record(app).Members {
						if member.InSync {
							got[member.Node]++
						}
					}
				}
				if diff := cmp.Diff(want, got); diff != "" {
					t.Errorf("copies in sync if n3 takes %v to join (-want +got):\n%s", delay, diff)
				}
				if !cmp.Equal(before, m.PodUIDs()) {
					t.Error("a Pod was replaced")
				}
			})
		})
	}
}

func TestRebalanceRestartsServicesOnlyOnRequest(t *testing.T) {
	withMirrors(t, 1, func(m *mirrorNodes) {
		m.deployGrownApps()
		m.growToThree(0)
		m.PutBudget("a", 1)
		m.run(time.Second)
		before := m.PodUIDs()

		skips := m.rebalance(rebalance.Request{})[rebalance.Skipped]
		if len(skips) != 4 || !strings.Contains(skips[1].GetReason(), "--with-volumes") {
			t.Errorf("got the skips %v, want four, and advice for b", skips)
		}
		planned := m.rebalance(rebalance.Request{WithVolumes: true, DryRun: true})[rebalance.Planned]
		if len(planned) != 2 || !cmp.Equal(before, m.PodUIDs()) {
			t.Errorf("a dry run planned %v, want two moves and the same Pods", planned)
		}

		got := m.rebalance(rebalance.Request{WithVolumes: true})
		if diff := cmp.Diff(map[string]int{"n1": 2, "n2": 1, "n3": 1}, m.PodsByNode()); diff != "" || len(got[rebalance.Moved]) != 2 {
			t.Errorf("got %v, want two moves; Pods by node (-want +got):\n%s", got, diff)
		}
		if m.VolumeNode("a") != "n1" {
			t.Error("a was moved despite its disruption budget")
		}
		if got := m.rebalance(rebalance.Request{WithVolumes: true}); len(got) > 0 {
			t.Errorf("a second run reported %v, want nothing", got)
		}
	})
}

func TestRebalanceMovesUsersOfVolumeTogether(t *testing.T) {
	withMirrors(t, 1, func(m *mirrorNodes) {
		m.deployGrownApps()
		m.Deploy("worker", 2, "db:v1", leadertest.MountClaims("a"))
		m.run(time.Minute)
		m.growToThree(0)

		req := rebalance.Request{WithVolumes: true}
		include := func(name string) {
			req.Workloads = append(req.Workloads, state.Key{Kind: object.KindDeployment, Namespace: "default", Name: name})
		}

		include("a")
		got := m.rebalance(req)
		if skips := got[rebalance.Skipped]; len(got) != 1 || len(skips) != 1 || !strings.Contains(skips[0].GetReason(), "shares a volume with pod worker") {
			t.Errorf("without the worker: got %v, want a skip that names it", got)
		}

		include("worker")
		got = m.rebalance(req)
		node := m.VolumeNode("a")
		if len(got[rebalance.Moved]) != 3 || node == "n1" || m.PodsByNode()[node] != 3 || m.ReadyPods("worker") != 2 {
			t.Errorf("got %v, the volume on %s and the Pods %v; want three Pods to move with it", got, node, m.PodsByNode())
		}
	})
}
