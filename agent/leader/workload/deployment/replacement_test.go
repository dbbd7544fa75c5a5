package deployment_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

func TestReplacementRecordsLostPod(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1")
		w.Settle()
		gone := map[string]bool{}
		for _, p := range w.Pods() {
			if p.Spec.NodeName == "n3" {
				gone[p.Name] = true
			}
			if object.Replaces(p) != nil {
				t.Errorf("initial pod %s is marked as a replacement", p.Name)
			}
		}
		w.PowerOff("n3")
		w.Settle()
		w.WantComplete("web", 6)
		for _, p := range w.Pods() {
			i := object.Replaces(p)
			if i == nil {
				continue
			}
			if !gone[i.Pod] || i.Node != "n3" || i.Reason != object.ReasonNodeLost || !strings.Contains(i.Why, "missed its heartbeats") || i.At.IsZero() {
				t.Errorf("pod %s replaces %+v, want one of %v with the evidence for the node loss", p.Name, i, gone)
			}
			delete(gone, i.Pod)
		}
		if len(gone) > 0 {
			t.Errorf("no Pod replaces %v", gone)
		}

		w.Restore("n3")
		w.Settle()
		row := w.ReadyCondition("n3")
		if row.Status != corev1.ConditionTrue {
			t.Fatalf("n3 is not ready: %+v", row)
		}
	})
}

func TestReplacementRecordsEvictedPod(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		evicted := w.Pods()[:2]
		for _, p := range evicted {
			p.Status.Conditions = append(p.Status.Conditions, corev1.PodCondition{
				Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Message: "its node is being drained",
			})
			w.Put(p)
		}
		w.Settle()
		w.Settle()
		replaced := map[string]int{}
		for _, p := range w.Pods() {
			if i := object.Replaces(p); i != nil && i.Why == "its node is being drained" {
				replaced[i.Pod]++
			}
		}
		if replaced[evicted[0].Name] != 1 || replaced[evicted[1].Name] != 1 {
			t.Errorf("replaced Pods = %v, want %s and %s once each", replaced, evicted[0].Name, evicted[1].Name)
		}
	})
}
