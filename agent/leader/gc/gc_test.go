package gc_test

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

func TestDeploymentDeletionCascades(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 5, "web:v1")
		w.Deploy("api", 2, "api:v1")
		w.Settle()
		w.Delete(leadertest.DeploymentKey("web"))
		w.Settle()
		if got := len(w.Pods()); got != 2 {
			t.Errorf("%d Pods left, want api's 2", got)
		}
		if got := len(w.Store.List(object.KindRevision, "", "")); got != 1 {
			t.Errorf("%d revisions left, want api's 1", got)
		}
		w.WantComplete("api", 2)
	})
}

func TestUnboundTerminatingPodsAreDeleted(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		now := metav1.Now()
		w.Put(&corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "one", Namespace: "default", UID: "one", DeletionTimestamp: &now},
			Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "x"}}},
		})
		w.Settle()
		if got := len(w.Pods()); got != 0 {
			t.Errorf("%d Pods, want none", got)
		}
	})
}

func TestNamespaceDeletionCascades(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		ns := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "shop"}}
		w.Put(ns)
		w.Deploy("web", 2, "web:v1")
		d := w.Deployment("web")
		d.Namespace = "shop"
		d.UID = "shop-web"
		d.Status = appsv1.DeploymentStatus{}
		w.Put(d)
		w.Settle()
		if got := len(w.Store.List(object.KindPod, "shop", "")); got != 2 {
			t.Fatalf("%d Pods in the namespace, want 2", got)
		}
		now := metav1.Now()
		ns.DeletionTimestamp = &now
		w.Put(ns)
		w.Settle()
		if left := w.Store.List(state.AllKinds, "shop", ""); len(left) > 0 {
			t.Errorf("%v is still in the deleted namespace", left[0].Key)
		}
		if _, ok := w.Store.Get(state.Key{Kind: object.KindNamespace, Name: "shop"}); ok {
			t.Error("namespace still exists")
		}
		w.WantComplete("web", 2)
	})
}
