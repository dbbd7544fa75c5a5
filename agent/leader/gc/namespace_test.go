package gc_test

import (
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

func TestNamespaceDeletionStopsPodsFirst(t *testing.T) {
	for name, finalizers := range map[string][]string{"plain": nil, "held": {finalizer}} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				key := state.Key{Kind: object.KindNamespace, Name: "shop"}
				w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "shop"}})
				meta := func(name string) metav1.ObjectMeta {
					return metav1.ObjectMeta{Name: name, Namespace: "shop", UID: types.UID(name), CreationTimestamp: metav1.Now()}
				}
				pod := &corev1.Pod{ObjectMeta: meta("server"), Spec: corev1.PodSpec{NodeName: "n2", Containers: []corev1.Container{{
					Name: "main", Image: "app:v1", Lifecycle: &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: 100}}},
				}}}}
				pod.Finalizers = finalizers
				pod.Spec.TerminationGracePeriodSeconds = new(int64(200))
				cron := &batchv1.CronJob{ObjectMeta: meta("report"), Spec: batchv1.CronJobSpec{Schedule: "* * * * *"}}
				cron.Spec.JobTemplate.Spec.Template.Spec = corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "main", Image: "app:v1"}}}
				others := []object.Object{
					&networkingv1.NetworkPolicy{ObjectMeta: meta("closed")},
					&corev1.ConfigMap{ObjectMeta: meta("settings")},
					&corev1.ServiceAccount{ObjectMeta: meta("robot")},
					&rbacv1.RoleBinding{ObjectMeta: meta("reader")},
					cron,
				}
				for _, obj := range append(others, pod) {
					object.Default(obj)
					w.Put(obj)
				}
				w.Settle()

				remove(w, key, "")
				w.Sleep(80 * time.Second)
				if p := leadertest.Decode[corev1.Pod](w, leadertest.MustGet(w, object.KeyOf(pod))); p.DeletionTimestamp == nil {
					t.Error("the Pod is not terminating")
				}
				for _, obj := range others {
					if !exists(w, object.KeyOf(obj)) {
						t.Errorf("%s was deleted before the Pod stopped", object.KeyOf(obj))
					}
				}
				if jobs := w.Store.List(object.KindJob, "shop", ""); len(jobs) > 0 {
					t.Errorf("%s was created in a terminating namespace", jobs[0].Key)
				}

				w.Sleep(time.Minute)
				for _, obj := range others {
					if exists(w, object.KeyOf(obj)) {
						t.Errorf("%s outlived the Pod", object.KeyOf(obj))
					}
				}
				if held := finalizers != nil; exists(w, key) != held {
					t.Errorf("the namespace exists: %t, want %t", !held, held)
				}
			})
		})
	}
}
