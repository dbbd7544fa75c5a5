package service_test

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

func TestDrainEndpointWithoutService(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.CrashAgent("n2") // so that the Pod is not deleted during the test
		deletedAt := controller.Stamp(time.Now())
		p := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "alone", Namespace: "default", UID: "alone", DeletionTimestamp: &deletedAt},
			Spec:       corev1.PodSpec{NodeName: "n2"}, Status: corev1.PodStatus{Phase: corev1.PodRunning, PodIP: "10.64.0.9"},
		}
		w.Put(p)
		synctest.Wait()
		start := time.Now()
		late, err := w.Leader().DrainEndpoint(w.Ctx, object.KeyOf(p), "alone")
		if took := time.Since(start); err != nil || late != nil || took > 50*time.Millisecond {
			t.Errorf("DrainEndpoint took %v and returned %v, %v; want an immediate nil, nil", took, late, err)
		}
	})
}

func TestDrainEndpointOfUnreadyPodWithoutService(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.CrashAgent("n2") // so that the Pod stays unready
		p := &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: "alone", Namespace: "default", UID: "alone"},
			Spec:       corev1.PodSpec{NodeName: "n2"}, Status: corev1.PodStatus{Phase: corev1.PodRunning, PodIP: "10.64.0.9"},
		}
		w.Put(p)
		synctest.Wait()
		start := time.Now()
		late, err := w.Leader().DrainEndpoint(w.Ctx, object.KeyOf(p), "alone")
		if took := time.Since(start); err != nil || late != nil || took > 50*time.Millisecond {
			t.Errorf("DrainEndpoint took %v and returned %v, %v; want an immediate nil, nil", took, late, err)
		}
	})
}
