package nodehealth_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/nodehealth"
)

// TestMoveBudgetThrottlesMassLoss powers off three of seven full nodes. Two nodes' worth of Pods
// are replaced at once and the rest as the budget allows, with a throttle that explains the delay.
func TestMoveBudgetThrottlesMassLoss(t *testing.T) {
	leadertest.SkipIfShort(t)
	names := []string{"n1", "n2", "n3", "n4", "n5", "n6", "n7"}
	leadertest.Run(t, names, func(w *leadertest.World) {
		w.Deploy("web", 400, "web:v1")
		w.Settle()
		before := w.PodsByNode()
		w.PowerOff("n5")
		w.PowerOff("n6")
		w.PowerOff("n7")
		time.Sleep(10 * time.Second)
		synctest.Wait() // Pods may be moving at this instant
		left := w.PodsByNode()["n5"] + w.PodsByNode()["n6"] + w.PodsByNode()["n7"]
		if left == 0 || left > before["n7"] {
			t.Errorf("after 10 s %d Pods wait on lost nodes, want some, and no more than one node's %d", left, before["n7"])
		}
		throttles := w.Leader().Throttles()
		if len(throttles) != 1 || throttles[0].Name != nodehealth.ThrottleMoves || !strings.Contains(throttles[0].Why, fmt.Sprintf("%d Pods on lost nodes are waiting", left)) {
			t.Errorf("throttles: %+v, want one on moves for %d Pods", throttles, left)
		}
		time.Sleep(time.Minute)
		w.Settle()
		if byNode := w.PodsByNode(); byNode["n5"]+byNode["n6"]+byNode["n7"] > 0 {
			t.Errorf("a minute later Pods are still on lost nodes: %v", byNode)
		}
		if throttles := w.Leader().Throttles(); len(throttles) > 0 {
			t.Errorf("throttle is still active after all moves: %+v", throttles)
		}
		w.WantComplete("web", 400)
		if got := w.Events("n1")["MovesSlowed"]; got != 1 {
			t.Errorf("got %d MovesSlowed events, want 1", got)
		}
	})
}

// TestTwoNodeLossIsNotThrottled checks that the budget never delays an ordinary loss.
func TestTwoNodeLossIsNotThrottled(t *testing.T) {
	leadertest.SkipIfShort(t)
	leadertest.Run(t, []string{"n1", "n2", "n3", "n4", "n5"}, func(w *leadertest.World) {
		w.Deploy("web", 300, "web:v1")
		w.Settle()
		w.PowerOff("n4")
		w.PowerOff("n5")
		time.Sleep(5 * time.Second)
		if byNode := w.PodsByNode(); byNode["n4"]+byNode["n5"] > 0 {
			t.Errorf("after 5 s Pods are on %v, want none on lost nodes", byNode)
		}
		if got := w.Leader().Throttles(); len(got) > 0 {
			t.Errorf("a throttle is active: %+v", got)
		}
	})
}

// TestFlappingNodeGetsNoNewPods powers one node off and on repeatedly.
func TestFlappingNodeGetsNoNewPods(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3", "n4", "n5"}, func(w *leadertest.World) {
		w.Settle()
		for range 3 {
			w.PowerOff("n5")
			time.Sleep(4 * time.Second)
			w.Restore("n5")
			time.Sleep(4 * time.Second)
		}
		throttles := w.Leader().Throttles()
		if len(throttles) != 1 || throttles[0].Name != nodehealth.ThrottleNode || throttles[0].Node != "n5" {
			t.Fatalf("throttles: %+v, want one on n5", throttles)
		}
		w.Deploy("web", 10, "web:v1")
		w.Settle()
		if byNode := w.PodsByNode(); byNode["n5"] > 0 {
			t.Errorf("Pods are on %v, want none on n5", byNode)
		}
		w.WantComplete("web", 10)
		time.Sleep(5*time.Minute + time.Second)
		w.Deploy("api", 10, "api:v1")
		w.Settle()
		if byNode := w.PodsByNode(); byNode["n5"] == 0 {
			t.Errorf("Pods are on %v, want some on n5 again", byNode)
		}
		if got := w.Leader().Throttles(); len(got) > 0 {
			t.Errorf("throttles: %+v, want none", got)
		}
		if got := w.Events("n5")["ComesAndGoes"]; got == 0 {
			t.Error("no ComesAndGoes event for n5")
		}
	})
}
