package deployment_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/project/mountopts"
)

// asService returns an option that makes a Deployment a Compose service with a variable.
func asService(value string) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		leadertest.InProject(d)
		d.Spec.Template.Annotations = map[string]string{object.AnnotationImageDigests: "{}"}
		d.Spec.Template.Spec.Containers[0].Env = []corev1.EnvVar{{Name: "SETTING", Value: value}}
	}
}

func TestNextPodOfAServiceGoesToItsLayer(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PushImages("web:v1")
		var last *corev1.Pod
		for _, value := range []string{"a", "b", "c", "d", "e", "f"} {
			w.Deploy("web", 1, "web:v1", leadertest.Rolling(0, 1), asService(value))
			w.Sleep(time.Minute)

			pod := w.OnlyPod()
			if last != nil && (pod.UID == last.UID || pod.Spec.NodeName != last.Spec.NodeName) {
				t.Errorf("%s on %s follows %s on %s", pod.Name, pod.Spec.NodeName, last.Name, last.Spec.NodeName)
			}
			if owner := pod.Annotations[mountopts.AnnotationLayerOwner]; owner != string(w.Deployment("web").UID) {
				t.Errorf("the layer's owner is %q", owner)
			}
			last = pod
		}

		w.Drain(last.Spec.NodeName, time.Minute, false)
		w.Sleep(2 * time.Minute)
		if node := w.OnlyPod().Spec.NodeName; node == last.Spec.NodeName || node == "" {
			t.Errorf("the Pod is on %q after the drain", node)
		}
	})
}

func TestPodThatStartsBesideItsPredecessorOwnsItsLayer(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PushImages("web:v1")
		w.Deploy("web", 1, "web:v1", leadertest.Rolling(1, 0), asService("a"))
		w.Sleep(time.Minute)

		if pod := w.OnlyPod(); pod.Annotations[mountopts.AnnotationLayerOwner] != string(pod.UID) {
			t.Errorf("the layer's owner is %q", pod.Annotations[mountopts.AnnotationLayerOwner])
		}
	})
}
