package workload_test

import (
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
)

// podsWithImage returns the Pods that run image and are not terminating.
func podsWithImage(w *leadertest.World, image string) []*corev1.Pod {
	return slices.DeleteFunc(w.Pods(), func(p *corev1.Pod) bool {
		return p.Spec.Containers[0].Image != image || p.DeletionTimestamp != nil
	})
}

// A node cannot report an exit while there is no leader, so the next leader finds a Pod that appears
// to have been ready for a long time.
func TestStaleReadinessDoesNotAdvanceRollout(t *testing.T) {
	t.Parallel()
	for kind, put := range map[string]func(w *leadertest.World, image string){
		"Deployment": func(w *leadertest.World, image string) { w.Deploy("web", 1, image, leadertest.NoProbe) },
		"Deployment with probe and minReadySeconds": func(w *leadertest.World, image string) {
			w.Deploy("web", 1, image, func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 5 })
		},
		"DaemonSet": func(w *leadertest.World, image string) {
			w.PutDaemonSet("web", image, func(d *appsv1.DaemonSet) { d.Spec.Template.Spec.Containers[0].ReadinessProbe = nil })
		},
		"StatefulSet": func(w *leadertest.World, image string) {
			w.PutStatefulSet("web", 2, image, func(s *appsv1.StatefulSet) { s.Spec.Template.Spec.Containers[0].ReadinessProbe = nil })
		},
	} {
		t.Run(kind, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				put(w, "web:v1")
				w.Sleep(10 * time.Minute)

				put(w, "web:unreported")
				for !slices.ContainsFunc(podsWithImage(w, "web:unreported"), core.PodReady) {
					w.Sleep(100 * time.Millisecond)
				}
				working := podsWithImage(w, "web:v1")

				w.StopLeader()
				w.Sleep(10 * time.Second)
				w.StartLeader()
				w.Sleep(20 * time.Second)

				want := 0
				if kind == "StatefulSet" {
					want = 1 // it is not rolled back once a container has run
				}
				if got := len(podsWithImage(w, "web:unreported")); got != want {
					w.T.Errorf("%d Pods run the version that exits, want %d", got, want)
				}
				for _, p := range working {
					if !w.PodUIDs()[p.UID] {
						w.T.Errorf("the working Pod %s was replaced", p.Name)
					}
				}
			})
		})
	}
}

func TestLeaderChangeKeepsCanaryAvailable(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		canary := func(d *appsv1.Deployment) { d.Annotations = map[string]string{object.AnnotationCanary: "1"} }
		w.Deploy("web", 3, "web:v1", leadertest.NoProbe, canary)
		w.Sleep(time.Minute)
		w.Deploy("web", 3, "web:v2", leadertest.NoProbe, canary)
		w.Sleep(time.Minute)

		w.StopLeader()
		w.StartLeader()
		w.Sleep(1500 * time.Millisecond)

		if s := w.Deployment("web").Status; s.UpdatedReplicas != 1 || s.AvailableReplicas != 3 {
			w.T.Errorf("%d Pods are updated and %d are available, want 1 and 3", s.UpdatedReplicas, s.AvailableReplicas)
		}
	})
}
