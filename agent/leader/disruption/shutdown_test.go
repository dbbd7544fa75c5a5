package disruption_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

func said(w *leadertest.World, name string) string {
	w.T.Helper()
	said := ""
	w.EditNode(name, func(n *corev1.Node) { said = n.Annotations[object.AnnotationDrain] })
	return said
}

func TestAMachineThatRebootsIsLeftFirstAndTakesPodsAgainOnceItIsBack(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1", leadertest.Rolling(2, 0))
		w.Settle()
		least := w.TrackMinReady("web")
		w.AnnounceShutdown("n2", 10*time.Minute)
		w.Settle()
		w.Settle()
		if on := w.PodsByNode(); on["n2"] != 0 || least() < 6 {
			t.Fatalf("Pods by node: %v; at one time %d were ready", on, least())
		}
		w.PowerOff("n2")
		time.Sleep(20 * time.Second)
		if said(w, "n2") == "" {
			t.Error("the mark is gone before the machine is back")
		}
		w.Restore("n2")
		time.Sleep(20 * time.Second)
		if got := said(w, "n2"); got != "" {
			t.Errorf("the machine is back, and its node still says %s", got)
		}
		w.Deploy("web", 9, "web:v1", leadertest.Rolling(2, 0))
		w.Settle()
		if on := w.PodsByNode(); on["n2"] == 0 {
			t.Errorf("Pods by node: %v", on)
		}
	})
}

func TestANodeThatFailsIsLeftAfterAMinuteAndOneAfterTheOther(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3", "n4", "n5"}, func(w *leadertest.World) {
		w.PutBudget("web", 10)
		w.Deploy("web", 10, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		fail := func(name string, status corev1.ConditionStatus) {
			w.EditNode(name, func(n *corev1.Node) {
				for i := range n.Status.Conditions {
					if n.Status.Conditions[i].Type == object.NodeDiskSlow {
						n.Status.Conditions[i].Status = status
						return
					}
				}
				n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: object.NodeDiskSlow, Status: status, Message: "a write took 9 s"})
			})
		}
		least := w.TrackMinReady("web")
		fail("n4", corev1.ConditionTrue)
		time.Sleep(50 * time.Second)
		fail("n4", corev1.ConditionFalse) // it was no more than a bad moment
		time.Sleep(20 * time.Second)
		if on := w.PodsByNode(); on["n4"] != 2 || len(w.Evictions()) != 0 {
			t.Fatalf("Pods by node: %v, marked: %v", on, w.Evictions())
		}
		fail("n4", corev1.ConditionTrue)
		time.Sleep(100 * time.Millisecond)
		fail("n5", corev1.ConditionTrue)
		time.Sleep(time.Minute - 200*time.Millisecond)
		for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(time.Millisecond) {
			on := w.PodsByNode()
			if on["n4"] == 0 {
				break
			}
			if on["n5"] != 2 {
				t.Fatalf("Pods by node: %v, want the second node left alone until the first is empty", on)
			}
		}
		time.Sleep(30 * time.Second)
		if on := w.PodsByNode(); on["n4"] != 0 || on["n5"] != 0 || least() < 10 {
			t.Errorf("in the end Pods by node: %v; at one time %d were ready", on, least())
		}
		w.WantComplete("web", 10)
	})
}

func TestNobodyIsMovedWhileMostNodesFail(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		for _, name := range leadertest.ThreeNodes[1:] {
			w.EditNode(name, func(n *corev1.Node) {
				n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: object.NodeDiskSlow, Status: corev1.ConditionTrue})
			})
		}
		time.Sleep(5 * time.Minute)
		if on := w.PodsByNode(); on["n1"] != 2 || on["n2"] != 2 || len(w.Evictions()) != 0 {
			t.Errorf("Pods by node: %v, marked: %v", on, w.Evictions())
		}
		w.Deploy("api", 3, "api:v1", leadertest.Rolling(1, 0))
		w.Settle()
		if on := w.PodsByNode(); on["n1"] != 3 || on["n2"] != 3 || on["n3"] != 3 {
			t.Errorf("Pods by node: %v, want new ones on slow disks, too", on)
		}
	})
}
