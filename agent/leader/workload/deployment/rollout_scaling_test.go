package deployment_test

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

// Scaling up during a broken rollout must add Pods that can serve.
func TestScaleUpDuringBrokenRollout(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 2, "web:v1")
		w.Settle()
		w.Deploy("web", 2, "web:bad")
		w.Settle()
		wantImages(w, "initially", map[string]int{"web:v1": 2, "web:bad": 1})
		w.EditDeployment("web", leadertest.Replicas(8))
		w.Sleep(time.Minute)
		wantImages(w, "scaled up", map[string]int{"web:v1": 6, "web:bad": 4})
		if n := w.ReadyPods("web"); n != 6 {
			t.Errorf("ready Pods = %d, want 6", n)
		}
		w.Deploy("web", 8, "web:v3")
		w.Sleep(30 * time.Second)
		wantImages(w, "fixed", map[string]int{"web:v3": 8})
	})
}

// An autoscaler may change the replica count every minute, which does not count as progress.
func TestScalingDoesNotExtendDeadline(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1")
		w.Settle()
		w.Deploy("web", 3, "web:bad")
		for i := range 13 {
			w.EditDeployment("web", leadertest.Replicas(int32(3+i%2)))
			w.Sleep(time.Minute)
		}
		if c := w.Progressing("web"); c.Reason != object.ReasonRolledBack {
			t.Errorf("progress after 13 minutes = %s (%s), want a rollback", c.Reason, c.Message)
		}
	})
}
