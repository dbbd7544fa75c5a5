package scheduler_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
)

func TestPodWaitsForServiceAccount(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		useAccount := func(d *appsv1.Deployment) { d.Spec.Template.Spec.ServiceAccountName = "robot" }
		w.Deploy("applied", 1, "web:v1", useAccount)
		w.Deploy("chart", 2, "web:v1", useAccount, func(d *appsv1.Deployment) {
			metav1.SetMetaDataAnnotation(&d.ObjectMeta, core.AnnotationAPIToken, core.APITokenMount)
		})
		w.Sleep(time.Minute)
		if applied, chart := w.ReadyPods("applied"), w.ReadyPods("chart"); applied != 1 || chart != 0 {
			t.Fatalf("got %d and %d ready Pods, want only that of the Deployment without the annotation", applied, chart)
		}
		for _, p := range w.Pods() {
			if p.Labels["app"] != "chart" {
				continue
			}
			message := core.PodCondition(p, corev1.PodScheduled).Message
			if message != "ServiceAccount robot does not exist" || w.Events(p.Name)["FailedScheduling"] == 0 {
				t.Errorf("pod %s has the message %q and the Events %v", p.Name, message, w.Events(p.Name))
			}
		}
		w.Put(&corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "robot", Namespace: "default", UID: "robot"}, AutomountServiceAccountToken: new(false)})
		w.Advance(time.Millisecond)
		for _, p := range w.Pods() {
			if p.Spec.NodeName == "" || podspec.MountsToken(p) {
				t.Errorf("pod %s is on node %q with annotations %v, want it scheduled without a token", p.Name, p.Spec.NodeName, p.Annotations)
			}
		}
	})
}
