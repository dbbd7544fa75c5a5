package replicaset_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// debugPod creates an unowned Pod with the labels of app.
func debugPod(w *leadertest.World, name, app string) {
	w.T.Helper()
	w.Put(&corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name), Labels: map[string]string{"app": app}, CreationTimestamp: metav1.Now()},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "debug", ReadinessProbe: &corev1.Probe{}}}},
		Status:     corev1.PodStatus{Phase: corev1.PodPending},
	})
}

func TestReplicaSetMaintainsReplicas(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutReplicaSet("web", 3, "v1")
		w.Settle()
		w.WantDaemonPods("web", "n1 v1 ready, n2 v1 ready, n3 v1 ready")
		w.PowerOff("n3")
		w.Advance(5 * time.Second)
		if byNode := w.PodsByNode(); byNode["n1"]+byNode["n2"] != 3 || byNode["n3"] != 0 {
			t.Errorf("Pods by node after losing n3 = %v, want 3 on the other nodes", byNode)
		}
		w.PutReplicaSet("web", 1, "v2")
		w.Settle()
		if got := w.DaemonPods("web"); !strings.Contains(got, "v1 ready") || strings.Contains(got, "v2") {
			t.Errorf("a template change replaced Pods: %s", got)
		}
		w.PutReplicaSet("web", 2, "v2")
		w.Settle()
		if got := w.DaemonPods("web"); !strings.Contains(got, "v1 ready") || !strings.Contains(got, "v2 ready") {
			t.Errorf("Pods = %s, want one of each template", got)
		}
	})
}

func TestReplicationController(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		two := int32(2)
		c := &corev1.ReplicationController{ObjectMeta: metav1.ObjectMeta{Name: "old", Namespace: "default", UID: "rc-old", Generation: 1}}
		c.Spec.Replicas = &two
		c.Spec.Template = &corev1.PodTemplateSpec{
			ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "old"}},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "v1", ReadinessProbe: &corev1.Probe{}}}},
		}
		object.KindsByName[object.KindReplicationController].Default(c)
		w.Put(c)
		w.Settle()
		row := leadertest.MustGet(w, object.KeyOf(c))
		if s := leadertest.Decode[corev1.ReplicationController](w, row).Status; s.Replicas != 2 || s.ReadyReplicas != 2 || s.AvailableReplicas != 2 {
			t.Errorf("status = %+v, want 2 ready and available replicas", s)
		}
		w.Delete(row.Key)
		w.Settle()
		if left := w.DaemonPods("old"); left != "" {
			t.Errorf("Pods remain after deletion: %s", left)
		}
	})
}

// During a drain, the new Pod starts before the old one stops.
func TestDrainReplacesReplicaSetPods(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutReplicaSet("web", 3, "v1")
		w.Settle()
		w.AnnounceShutdown("n2", time.Minute)
		for end := time.Now().Add(10 * time.Second); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
			if got := strings.Count(w.DaemonPods("web"), "ready"); got < 3 {
				t.Fatalf("only %d Pods are ready: %s", got, w.DaemonPods("web"))
			}
		}
		if byNode := w.PodsByNode(); byNode["n2"] != 0 {
			t.Errorf("Pods by node = %v, want none on n2", byNode)
		}
	})
}

// A Pod that a user created is never deleted as surplus. The Pod and the ReplicaSet each get a
// warning about the label clash.
func TestReplicaSetNeverDeletesUserPods(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutReplicaSet("web", 2, "v1")
		w.Settle()
		debugPod(w, "debug", "web")
		w.Advance(time.Minute)
		row := leadertest.MustGet(w, state.Key{Kind: object.KindPod, Namespace: "default", Name: "debug"})
		if p := leadertest.Decode[corev1.Pod](w, row); p.DeletionTimestamp != nil || len(p.OwnerReferences) > 0 {
			t.Errorf("metadata of the user's Pod = %+v, want no deletion and no owner", p.ObjectMeta)
		}
		if a, b := w.Events("web")["LabelsClash"], w.Events("debug")["LabelsClash"]; a != 1 || b != 1 {
			t.Errorf("LabelsClash events: %d on the ReplicaSet, %d on the Pod; want 1 each", a, b)
		}
		w.PutReplicaSet("web", 4, "v1") // adopts the Pod, and releases it below
		w.Settle()
		if got := strings.Count(w.DaemonPods("web"), "ready"); got != 4 || w.Events("debug")["Adopted"] != 1 {
			t.Errorf("Pods = %s, events of the user's Pod = %v; want 4 ready and one Adopted event", w.DaemonPods("web"), w.Events("debug"))
		}
		w.PutReplicaSet("web", 0, "v1")
		w.Settle()
		if got := w.DaemonPods("web"); !strings.HasSuffix(got, "debug ready") || strings.Contains(got, ",") {
			t.Errorf("Pods = %q, want only the user's Pod", got)
		}
	})
}

// Pods of another workload are not adopted, even if they match the selector.
func TestReplicaSetDoesNotAdoptOwnedPods(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "v1")
		w.Settle()
		w.PutReplicaSet("web", 2, "v2")
		w.Advance(time.Minute)
		if got := w.DaemonPods("web"); strings.Count(got, "v1 ready") != 3 || strings.Count(got, "v2 ready") != 2 {
			t.Errorf("Pods = %s, want three of v1 and two of v2", got)
		}
		w.WantComplete("web", 3)
	})
}

func TestReplicaSetHonorsAntiAffinityOfOtherPods(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("orders", 1, "db:v1", leadertest.AntiAffinity("stock"))
		w.Settle()
		w.PutReplicaSet("stock", 4, "v1")
		w.Settle()
		for node := range w.AppPodsByNode("orders") {
			if stock := w.AppPodsByNode("stock"); node == "" || stock[node] > 0 || stock[""] > 0 {
				t.Errorf("orders runs on %q, stock on %v; want all scheduled and no shared node", node, stock)
			}
		}
	})
}
