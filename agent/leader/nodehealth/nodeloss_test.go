package nodehealth_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func putBarePod(w *leadertest.World, name, node string) {
	w.Put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: "bare"},
		Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "main", Image: "x"}}},
		Status:     corev1.PodStatus{Phase: corev1.PodPending},
	})
}

func TestLostNodePodsAreReplacedQuickly(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1")
		w.Deploy("api", 3, "api:v1")
		putBarePod(w, "alone", "n3")
		w.Settle()
		start := time.Now()
		var lossTxns []*logv1.Txn
		w.Watch(func(txn *logv1.Txn) {
			for _, op := range txn.GetOps() {
				if op.GetKey().GetKind() == object.KindNode && strings.Contains(string(op.GetPut().GetBody()), object.ReasonNodeLost) {
					lossTxns = append(lossTxns, txn)
				}
			}
		})
		w.PowerOff("n3")
		for w.PodsByNode()["n3"] > 1 { // the bare Pod stays, as Failed
			time.Sleep(10 * time.Millisecond)
			if time.Since(start) > 1200*time.Millisecond {
				t.Fatalf("after 1.2 s Pods are on %v, want only the bare Pod on n3", w.PodsByNode())
			}
		}
		t.Logf("replaced %s after power-off", time.Since(start))
		w.Settle()
		if diff := cmp.Diff(map[string]int{"n1": 5, "n2": 4, "n3": 1}, normalize(w.PodsByNode())); diff != "" {
			t.Errorf("Pods on nodes (-want +got):\n%s", diff)
		}
		w.WantComplete("web", 6)
		w.WantComplete("api", 3)
		if c := w.ReadyCondition("n3"); c.Status != corev1.ConditionUnknown || c.Reason != object.ReasonNodeLost || !strings.Contains(c.Message, "missed its heartbeats") {
			t.Errorf("condition of n3: %+v, want Unknown, %s and the evidence", c, object.ReasonNodeLost)
		}
		bare, _ := w.Store.Get(state.Key{Kind: object.KindPod, Namespace: "default", Name: "alone"})
		if p := leadertest.Decode[corev1.Pod](w, bare); p.Status.Phase != corev1.PodFailed || p.Status.Reason != object.ReasonNodeLost {
			t.Errorf("the bare Pod is %s (%s), want Failed (%s)", p.Status.Phase, p.Status.Reason, object.ReasonNodeLost)
		}
		if len(lossTxns) != 1 {
			t.Fatalf("%d transactions mark n3 as lost, want 1", len(lossTxns))
		}
		placed := 0
		for _, op := range lossTxns[0].GetOps() {
			if op.GetKey().GetKind() == object.KindPod && op.GetExpect() == 0 && op.Expect != nil {
				for _, node := range []string{"n1", "n2"} {
					if slices.Contains(op.GetPut().GetIndex(), object.NodeIndex(node)) {
						placed++
					}
				}
			}
		}
		if placed != 3 {
			t.Errorf("the transaction that marks n3 as lost places %d Pods, want 3 replacements", placed)
		}
		if got := w.Events("web"); got["Replaced"] != 1 {
			t.Errorf("events about web: %v, want one Replaced", got)
		}
	})
}

// normalize swaps the counts so that n1 has at least as many Pods as n2, because the node that gets
// more is chosen at random.
func normalize(byNode map[string]int) map[string]int {
	if byNode["n1"] < byNode["n2"] {
		byNode["n1"], byNode["n2"] = byNode["n2"], byNode["n1"]
	}
	return byNode
}

func TestRecoveredNodeGetsNewPods(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1")
		w.Settle()
		w.PowerOff("n3")
		w.Settle()
		w.Restore("n3")
		w.Settle()
		if c := w.ReadyCondition("n3"); c.Status != corev1.ConditionTrue {
			t.Errorf("Ready condition of n3 = %s (%s), want True", c.Status, c.Reason)
		}
		w.Deploy("web", 6, "web:v1")
		w.Settle()
		w.WantComplete("web", 6)
		if got := w.PodsByNode()["n3"]; got < 2 {
			t.Errorf("%d Pods on n3, want at least 2", got)
		}
	})
}

func TestPodsSurviveShortAgentOutage(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1")
		w.Settle()
		before := podNames(w)
		w.CrashAgent("n3")
		time.Sleep(20 * time.Second)
		synctest.Wait()
		if c := w.ReadyCondition("n3"); c.Status != corev1.ConditionUnknown || c.Reason != object.ReasonAgentGone {
			t.Errorf("Ready condition of n3 = %s (%s), want Unknown (%s)", c.Status, c.Reason, object.ReasonAgentGone)
		}
		w.Deploy("api", 4, "api:v1") // no new Pods go to n3
		w.Settle()
		if got := w.PodsByNode()["n3"]; got != 2 {
			t.Errorf("%d Pods on n3, want the 2 from before", got)
		}
		w.Restore("n3")
		w.Delete(leadertest.DeploymentKey("api"))
		w.Settle()
		time.Sleep(time.Minute)
		if c := w.ReadyCondition("n3"); c.Status != corev1.ConditionTrue {
			t.Errorf("Ready condition of n3 = %s (%s), want True", c.Status, c.Reason)
		}
		if diff := cmp.Diff(before, podNames(w)); diff != "" {
			t.Errorf("Pods moved (-before +after):\n%s", diff)
		}
	})
}

func TestPodsReplacedAfterAgentGrace(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1")
		w.Settle()
		w.CrashAgent("n3")
		time.Sleep(36 * time.Second)
		synctest.Wait()
		if got := w.PodsByNode()["n3"]; got != 0 {
			t.Errorf("%d Pods on n3, want none", got)
		}
		w.WantComplete("web", 6)
	})
}

func podNames(w *leadertest.World) []string {
	var names []string
	for _, p := range w.Pods() {
		names = append(names, p.Name+" on "+p.Spec.NodeName)
	}
	return names
}

func TestNoVerdictWithoutQuorum(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1")
		w.Settle()
		before := podNames(w)
		w.SetQuorum(false)
		w.PowerOff("n2")
		w.PowerOff("n3")
		time.Sleep(20 * time.Second)
		synctest.Wait()
		if diff := cmp.Diff(before, podNames(w)); diff != "" {
			t.Errorf("Pods moved (-before +after):\n%s", diff)
		}
	})
}

func TestIsolatedLeaderMovesNoPods(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3", "n4", "n5"}, func(w *leadertest.World) {
		w.Deploy("web", 5, "web:v1")
		w.Settle()
		before := podNames(w)
		for _, name := range []string{"n2", "n3", "n4", "n5"} {
			w.PowerOff(name)
		}
		time.Sleep(20 * time.Second)
		synctest.Wait()
		if diff := cmp.Diff(before, podNames(w)); diff != "" {
			t.Errorf("Pods moved (-before +after):\n%s", diff)
		}
	})
}

func TestRemovedNodePodsAreReplaced(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1")
		w.Settle()
		w.Freeze("n3")
		w.Delete(state.Key{Kind: object.KindNode, Name: "n3"})
		w.Settle()
		w.WantComplete("web", 3)
		if got := w.PodsByNode()["n3"]; got != 0 {
			t.Errorf("%d Pods on n3, want none", got)
		}
	})
}

// A new leader must resume correctly, no matter when its predecessor stops.
func TestNodeLossSurvivesLeaderChange(t *testing.T) {
	t.Parallel()
	for after := time.Duration(0); after < 900*time.Millisecond; after += leadertest.Stride(45 * time.Millisecond) {
		t.Run(after.String(), func(t *testing.T) {
			leadertest.Run(t, []string{"n1", "n2", "n3", "n4"}, func(w *leadertest.World) {
				w.Deploy("web", 8, "web:v1", leadertest.Rolling(2, 1))
				w.Settle()
				w.EnforceBounds(10, 0)
				w.PowerOff("n4")
				time.Sleep(300 * time.Millisecond)
				w.Deploy("web", 8, "web:v2", leadertest.Rolling(2, 1))
				time.Sleep(after)
				w.StopLeader()
				time.Sleep(700 * time.Millisecond)
				w.StartLeader()
				time.Sleep(15 * time.Second)
				synctest.Wait()
				w.WantComplete("web", 8)
				if got := w.PodsByNode(); got["n4"] != 0 {
					t.Errorf("Pods on %v, want none on n4", got)
				}
			})
		})
	}
}

// When the leader's node dies, the next leader declares that node lost and replaces its Pods.
func TestNewLeaderDeclaresOldLeaderLost(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1")
		w.Settle()
		w.StopLeader()
		w.Configure(func(cfg *leader.Config) { cfg.Name = "n2" })
		w.Leader().StreamClosed("n1")
		w.PowerOff("n1")
		time.Sleep(700 * time.Millisecond)
		start := time.Now()
		w.StartLeader()
		for w.PodsByNode()["n1"] > 0 {
			time.Sleep(10 * time.Millisecond)
			if time.Since(start) > 2300*time.Millisecond {
				t.Fatalf("2.3 s after the election Pods are on %v, want none on n1", w.PodsByNode())
			}
		}
		w.Settle()
		w.WantComplete("web", 6)
	})
}

func TestLostPodsAreReplacedInBatches(t *testing.T) {
	leadertest.SkipIfShort(t)
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		for _, row := range w.Store.List(object.KindNode, "", "") {
			n := leadertest.Decode[corev1.Node](w, row)
			n.Status.Allocatable[corev1.ResourcePods] = *leadertest.PodCount(2000)
			w.Put(n)
		}
		for i := range 12 {
			w.Deploy(fmt.Sprintf("web-%d", i), 75, "web:v1")
		}
		time.Sleep(60 * time.Second)
		synctest.Wait()
		if got := w.PodsByNode(); got["n3"] != 300 {
			t.Fatalf("Pods on %v, want 300 on n3", got)
		}
		w.PowerOff("n3")
		w.Settle()
		if got := w.PodsByNode(); got["n3"] != 0 || got[""] != 0 || got["n1"]+got["n2"] != 900 {
			t.Errorf("Pods on %v, want 900 on n1 and n2", got)
		}
	})
}

func TestLeaderClearsOwnLostCondition(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.StopLeader()
		w.EditNode("n1", func(n *corev1.Node) {
			n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown, Reason: object.ReasonNodeLost}}
		})
		w.StartLeader()
		w.Settle()
		if c := w.ReadyCondition("n1"); c.Status != corev1.ConditionTrue {
			t.Errorf("Ready condition of leader n1 = %s (%s), want True", c.Status, c.Reason)
		}
	})
}

func TestNewNodesBecomeReady(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		for _, name := range leadertest.ThreeNodes {
			if c := w.ReadyCondition(name); c.Status != corev1.ConditionTrue {
				t.Errorf("Ready condition of %s = %q (%s), want True", name, c.Status, c.Reason)
			}
		}
	})
}
