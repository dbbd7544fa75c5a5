package disruption_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

func drainAnnotation(w *leadertest.World, name string) string {
	w.T.Helper()
	request := ""
	w.EditNode(name, func(n *corev1.Node) { request = n.Annotations[object.AnnotationDrain] })
	return request
}

func TestRebootDrainsNodeUntilItReturns(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1", leadertest.Rolling(2, 0))
		w.Settle()
		minReady := w.TrackMinReady("web")
		w.AnnounceShutdown("n2", 10*time.Minute)
		w.Settle()
		w.Settle()
		if byNode := w.PodsByNode(); byNode["n2"] != 0 || minReady() < 6 {
			t.Fatalf("Pods by node: %v; minimum ready Pods: %d; want none on n2 and all replicas ready throughout", byNode, minReady())
		}
		w.PowerOff("n2")
		time.Sleep(20 * time.Second)
		if drainAnnotation(w, "n2") == "" {
			t.Error("drain request was cleared before the node came back")
		}
		w.Restore("n2")
		time.Sleep(20 * time.Second)
		if got := drainAnnotation(w, "n2"); got != "" {
			t.Errorf("node is back but still has drain request %s", got)
		}
		w.Deploy("web", 9, "web:v1", leadertest.Rolling(2, 0))
		w.Settle()
		if byNode := w.PodsByNode(); byNode["n2"] == 0 {
			t.Errorf("Pods by node: %v, want some on n2 after its reboot", byNode)
		}
	})
}

func TestFailingNodesDrainOneAtATime(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3", "n4", "n5"}, func(w *leadertest.World) {
		w.PutBudget("web", 10)
		w.Deploy("web", 10, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		setDiskSlow := func(name string, status corev1.ConditionStatus) {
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
		minReady := w.TrackMinReady("web")
		setDiskSlow("n4", corev1.ConditionTrue)
		time.Sleep(50 * time.Second)
		setDiskSlow("n4", corev1.ConditionFalse) // the fault was transient
		time.Sleep(20 * time.Second)
		if byNode := w.PodsByNode(); byNode["n4"] != 2 || len(w.Evictions()) != 0 {
			t.Fatalf("Pods by node: %v, marked: %v; want no Pod moved or marked", byNode, w.Evictions())
		}
		setDiskSlow("n4", corev1.ConditionTrue)
		time.Sleep(100 * time.Millisecond)
		setDiskSlow("n5", corev1.ConditionTrue)
		time.Sleep(time.Minute - 200*time.Millisecond)
		for end := time.Now().Add(30 * time.Second); time.Now().Before(end); time.Sleep(time.Millisecond) {
			byNode := w.PodsByNode()
			if byNode["n4"] == 0 {
				break
			}
			if byNode["n5"] != 2 {
				t.Fatalf("Pods by node: %v, want the second node left alone until the first is empty", byNode)
			}
		}
		time.Sleep(30 * time.Second)
		if byNode := w.PodsByNode(); byNode["n4"] != 0 || byNode["n5"] != 0 || minReady() < 10 {
			t.Errorf("final Pods by node: %v; minimum ready Pods: %d; want none on n4 or n5 and 10 ready throughout", byNode, minReady())
		}
		w.WantComplete("web", 10)
	})
}

func TestNoEvictionsWhileMostNodesFail(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		for _, name := range leadertest.ThreeNodes[1:] {
			w.EditNode(name, func(n *corev1.Node) {
				n.Status.Conditions = append(n.Status.Conditions, corev1.NodeCondition{Type: object.NodeDiskSlow, Status: corev1.ConditionTrue})
			})
		}
		time.Sleep(5 * time.Minute)
		if byNode := w.PodsByNode(); byNode["n1"] != 2 || byNode["n2"] != 2 || len(w.Evictions()) != 0 {
			t.Errorf("Pods by node: %v, marked: %v; want no Pod moved or marked", byNode, w.Evictions())
		}
		w.Deploy("api", 3, "api:v1", leadertest.Rolling(1, 0))
		w.Settle()
		if byNode := w.PodsByNode(); byNode["n1"] != 3 || byNode["n2"] != 3 || byNode["n3"] != 3 {
			t.Errorf("Pods by node: %v, want new Pods on nodes with slow disks too", byNode)
		}
	})
}
