package leader_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/core"
)

func padTemplate(bytes int) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		d.Spec.Template.Spec.Containers[0].Args = []string{strings.Repeat("a", bytes)}
	}
}

func TestControllerErrorsBecomeEvents(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:v1", padTemplate(2100<<10)) // two copies of the template exceed the transaction size limit
		w.Sleep(time.Second)
		if got := w.Events("web"); got[core.ReasonReconcileFailed] == 0 || got[core.ReasonReconcileRecovered] != 0 {
			t.Fatalf("got events %v, want a failure", got)
		}
		w.Deploy("web", 1, "web:v2")
		w.Sleep(time.Minute)
		w.WantComplete("web", 1)
		if got := w.Events("web"); got[core.ReasonReconcileRecovered] != 1 {
			t.Errorf("got events %v, want one recovery", got)
		}
	})
}

func TestLargestTemplateRollsOutWithLargeConfigMaps(t *testing.T) {
	leadertest.SkipIfShort(t)
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		var sources []corev1.EnvFromSource
		for _, name := range []string{"a", "b", "c"} {
			w.Put(&corev1.ConfigMap{
				ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)},
				Data:       map[string]string{"k": strings.Repeat("a", 800<<10)},
			})
			sources = append(sources, corev1.EnvFromSource{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: name}}})
		}
		for _, image := range []string{"web:v1", "web:v2"} {
			w.Deploy("web", 2, image, padTemplate(510<<10), func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].EnvFrom = sources })
			w.Sleep(20 * time.Second)
			w.WantComplete("web", 2)
		}
		if got := w.Events("web"); got[core.ReasonReconcileFailed] > 0 {
			t.Errorf("got events %v, want no failure", got)
		}
	})
}
