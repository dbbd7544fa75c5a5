package deployment_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

// A drain that is waiting for a budget or for capacity must not block other changes.
func TestBlockedDrainDoesNotBlockOtherChanges(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		change func(*appsv1.Deployment)
		n      int32
	}{"recreate": {leadertest.Recreate, 3}, "exclusive": {leadertest.Exclusive, 1}, "stop first": {leadertest.Rolling(0, 1), 3}, "start first": {leadertest.Rolling(1, 0), 3}} {
		t.Run(name+", new version with a budget", func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.PutBudget("web", int(tt.n))
				w.Deploy("web", tt.n, "web:v1", tt.change)
				w.Settle()
				w.Drain("n1", time.Hour, false)
				w.Drain("n2", time.Hour, false)
				w.Settle()
				w.Deploy("web", tt.n, "web:v2", tt.change)
				w.Sleep(20 * time.Second)
				want := map[string]int{"web:v2": int(tt.n)}
				if name == "stop first" { // the budget allows no Pod to stop
					want = map[string]int{"web:v1": 3}
				}
				wantImages(w, "at the end", want)
			})
		})
		t.Run(name+", new version without capacity", func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.EditNode("n2", func(n *corev1.Node) { n.Labels = map[string]string{"disk": "fast"} })
				w.Deploy("web", tt.n, "web:v1", tt.change, onDisk)
				w.Settle()
				w.Drain("n2", time.Hour, false)
				w.Settle()
				w.Deploy("web", tt.n, "web:v2", tt.change, onDisk)
				w.Sleep(20 * time.Second)
				if got := podsByImage(w)["web:v1"]; got != int(tt.n) {
					t.Errorf("only %d old Pods remain although the new ones fit nowhere", got)
				}
				w.Deploy("web", tt.n, "web:v3", tt.change)
				w.Sleep(20 * time.Second)
				wantImages(w, "with a version that fits elsewhere", map[string]int{"web:v3": int(tt.n)})
			})
		})
		if tt.n == 1 {
			continue
		}
		t.Run(name+", node loss and scale up", func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.PutBudget("web", 3)
				w.Deploy("web", 3, "web:v1", tt.change)
				w.Settle()
				w.Drain("n2", time.Hour, false)
				w.Settle()
				w.PowerOff("n3")
				w.Sleep(20 * time.Second)
				w.WantComplete("web", 3)
				w.EditDeployment("web", leadertest.Replicas(5))
				w.Sleep(20 * time.Second)
				w.WantComplete("web", 5)
			})
		})
	}
}
