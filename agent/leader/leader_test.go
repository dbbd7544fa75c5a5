package leader_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
)

func TestEveryWorkloadHasPlanner(t *testing.T) {
	t.Parallel()
	w := leadertest.New(t, "n1")
	owners := w.Leader().Planners()
	for name, k := range object.KindsByName {
		if needsPlanner := k.OnDrain == kind.DrainReplaces || k.OnDrain == kind.DrainLeaves; needsPlanner != (owners[name] != nil) {
			t.Errorf("%s: has planner = %t, OnDrain = %d; newLeadership must register a planner for each kind that controls Pods", name, owners[name] != nil, k.OnDrain)
		}
	}
}

func TestDeletedDeploymentReleasesBudgetHold(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutBudget("web", 3)
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(0, 1))
		w.Settle()
		w.Deploy("web", 3, "web:v2", leadertest.Rolling(0, 1))
		w.Settle()
		held := w.Leader().Disruptions().Held
		if len(held) != 1 {
			t.Fatalf("during the rollout: held = %v, want one entry", held)
		}
		w.Delete(leadertest.DeploymentKey("web"))
		w.Settle()
		if len(held) != 0 {
			t.Errorf("after deleting the Deployment: held = %v, want none", held)
		}
	})
}

func TestIdleLeaderWritesNothing(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1")
		time.Sleep(20 * time.Second)
		synctest.Wait()
		before := len(w.Transactions())
		time.Sleep(30 * time.Minute)
		synctest.Wait()
		if n := len(w.Transactions()) - before; n > 0 {
			t.Errorf("got %d transactions in 30 idle minutes, want 0; last: %v", n, w.Transactions()[before+n-1])
		}
	})
}

func TestSuspectNodeGetsNoNewPods(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		r := w.Leader().Term()
		r.Cache.MarkSuspect("n3", true)
		w.Deploy("web", 4, "web:v1")
		w.Settle()
		if diff := cmp.Diff(map[string]int{"n1": 2, "n2": 2}, w.PodsByNode()); diff != "" {
			t.Errorf("Pods on nodes (-want +got):\n%s", diff)
		}
		r.Cache.MarkSuspect("n3", false)
		w.Deploy("web", 6, "web:v1")
		w.Settle()
		if got := w.PodsByNode()["n3"]; got != 2 {
			t.Errorf("%d Pods on n3, want 2", got)
		}
	})
}
