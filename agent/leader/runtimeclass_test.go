package leader_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

func putRuntimeClass(w *leadertest.World, handler, cpu string) {
	class := &nodev1.RuntimeClass{
		Handler:  handler,
		Overhead: &nodev1.Overhead{PodFixed: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu)}},
		Scheduling: &nodev1.Scheduling{
			NodeSelector: map[string]string{"pool": "batch"},
			Tolerations:  []corev1.Toleration{{Key: "pool", Operator: corev1.TolerationOpExists}},
		},
	}
	class.Name = "batch"
	class.UID = "uid-of-batch"
	w.Put(class)
}

func TestRuntimeClassAppliesToWorkloads(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		w.EditNode("n2", func(n *corev1.Node) {
			n.Labels = map[string]string{"pool": "batch"}
			n.Spec.Taints = []corev1.Taint{{Key: "pool", Effect: corev1.TaintEffectNoSchedule}}
		})
		inClass := func(d *appsv1.Deployment) { d.Spec.Template.Spec.RuntimeClassName = new("batch") }
		w.Deploy("web", 2, "v1", inClass)
		w.PutStatefulSet("db", 1, "v1", func(s *appsv1.StatefulSet) { s.Spec.Template.Spec.RuntimeClassName = new("batch") })
		w.PutJob("once", "v1", func(s *batchv1.JobSpec) { s.Template.Spec.RuntimeClassName = new("batch") })
		wantRefused := func(why string) {
			t.Helper()
			w.Advance(time.Minute)
			if got := fmt.Sprint(w.Deployment("web").Status.Conditions); len(w.Pods()) > 0 || !strings.Contains(got, why) {
				t.Errorf("got %d Pods and the conditions %s, want no Pods because of %s", len(w.Pods()), got, why)
			}
		}
		wantRefused(`RuntimeClass "batch" not found`)
		putRuntimeClass(w, "runsc", "10m")
		wantRefused(`has the handler "runsc"`)

		putRuntimeClass(w, "runc", "10m")
		w.Advance(time.Minute)
		if got := w.PodsByNode(); got["n2"] != 4 || len(w.Pods()) != 4 {
			t.Errorf("got Pods by node %v, want 4 on n2", got)
		}

		putRuntimeClass(w, "runc", "1000") // only new Pods get this overhead
		w.Deploy("web", 3, "v1", inClass)
		w.Advance(time.Minute)
		if got := w.UnschedulableMessage(); w.ReadyPods("web") != 2 || !strings.Contains(got, "insufficient cpu") {
			t.Errorf("%d Pods are ready, and the new one waits because of %q; want 2, and insufficient cpu", w.ReadyPods("web"), got)
		}
	})
}
