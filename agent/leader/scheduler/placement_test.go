package scheduler_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/object"
)

func TestAntiAffinityIsSymmetric(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("orders", 1, "db:v1", leadertest.AntiAffinity("stock"))
		w.Settle()
		w.Deploy("stock", 2, "db:v1")
		w.Settle()
		first, second := w.AppPodsByNode("orders"), w.AppPodsByNode("stock")
		for node := range first {
			if len(first) != 1 || second[node] > 0 || second[""] > 0 || node == "" {
				t.Errorf("orders is on %v and stock on %v, want different nodes", first, second)
			}
		}
	})
}

func TestRolloutWithOnePodPerNode(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0), leadertest.AntiAffinity("web"))
		w.Settle()
		w.WantComplete("web", 3)
		w.Deploy("web", 3, "web:v2", leadertest.Rolling(1, 0), leadertest.AntiAffinity("web"))
		for range 10 {
			w.Settle()
		}
		w.WantComplete("web", 3)
		w.WantOnlyImage("web:v2")
	})
}

func TestStalledRolloutReportsUnreadyPod(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0), leadertest.AntiAffinity("web"), leadertest.ProgressDeadline(60))
		w.Settle()
		w.Deploy("web", 3, "web:sick", leadertest.Rolling(1, 0), leadertest.AntiAffinity("web"), leadertest.ProgressDeadline(60))
		w.Sleep(30 * time.Second)
		if got := w.AppPodsByNode("web")[""]; got != 1 {
			t.Fatalf("%d Pods are pending, want 1", got)
		}
		w.WantProgress("while a new one is not ready", deployment.ReasonProgress, "GET /healthz: 503")
		w.Sleep(40 * time.Second)
		w.WantProgress("after the deadline", object.ReasonRolledBack, "no progress for 1m0s: container main is not ready: GET /healthz: 503")
	})
}

func TestMissingPriorityClass(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:v1", leadertest.MemoryAndPriority("1Gi", "high"))
		w.Settle()
		if got := w.Pods()[0].Status.Conditions[0].Message; !strings.Contains(got, "priorityclass high not found") {
			t.Errorf("message %q does not state the expected cause", got)
		}
		w.PutPriorityClass("high", 1)
		w.Settle()
		w.WantComplete("web", 1)
	})
}

func TestUnschedulablePodIsBoundLater(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		big := func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("6Gi")}
		}
		w.Deploy("web", 4, "web:v1", big)
		w.Settle()
		var refused *corev1.Pod
		for _, p := range w.Pods() {
			if p.Spec.NodeName == "" {
				refused = p
			}
		}
		if refused == nil || len(w.Pods()) != 4 {
			t.Fatalf("Pods on %v, want one unplaced", w.PodsByNode())
		}
		c := refused.Status.Conditions[0]
		want := "0/3 nodes fit: 3 with insufficient memory (needs 6Gi, most free 2Gi on n1); a request of 2Gi memory would fit on n1"
		if c.Type != corev1.PodScheduled || c.Status != corev1.ConditionFalse || c.Reason != corev1.PodReasonUnschedulable || c.Message != want {
			t.Errorf("condition %+v, want message %q", c, want)
		}
		before := len(w.Transactions())
		time.Sleep(time.Minute)
		synctest.Wait()
		if n := len(w.Transactions()) - before; n > 2 {
			t.Errorf("got %d transactions in an idle minute, want at most 2", n)
		}
		if got := w.Events(refused.Name)["FailedScheduling"]; got != 1 {
			t.Errorf("got %d FailedScheduling events, want 1", got)
		}
		w.Join("n4")
		w.Settle()
		w.WantComplete("web", 4)
	})
}

func TestBarePodsArePlaced(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Put(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "one", Namespace: "default", UID: "one", CreationTimestamp: metav1.Now()},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "x"}}, NodeSelector: map[string]string{"disk": "ssd"}},
			Status:     corev1.PodStatus{Phase: corev1.PodPending},
		})
		w.Settle()
		if got := w.PodsByNode(); got[""] != 1 {
			t.Fatalf("Pods on %v, want one pending", got)
		}
		w.Join("n4", func(n *corev1.Node) { n.Labels["disk"] = "ssd" })
		w.Settle()
		if got := w.PodsByNode(); got["n4"] != 1 {
			t.Errorf("Pods on %v, want one on n4", got)
		}
	})
}
