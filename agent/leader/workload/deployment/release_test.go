package deployment_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

func TestRelabeledPodIsReplaced(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 2, "v1")
		w.PutReplicaSet("cache", 2, "v1")
		w.PutDaemonSet("logs", "v1")
		w.Settle()
		for _, c := range []struct {
			app  string
			want int
		}{{"web", 2}, {"cache", 2}, {"logs", 3}} {
			p := w.Relabel(c.app, "debug")
			w.Advance(10 * time.Second)
			w.WantReleased(p)
			if got := strings.Count(w.DaemonPods(c.app), "ready"); got != c.want {
				t.Errorf("%s has Pods %s, want %d ready", c.app, w.DaemonPods(c.app), c.want)
			}
		}
		w.WantComplete("web", 2)
	})
}

// A released Pod that matches the selector again counts as a replica, and the surplus is removed.
func TestReleasedPodIsAdoptedAgain(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 2, "v1")
		w.PutReplicaSet("cache", 2, "v1")
		w.PutDaemonSet("logs", "v1")
		w.Settle()
		for _, c := range []struct {
			app  string
			want int
		}{{"web", 2}, {"cache", 2}, {"logs", 3}} {
			p := w.Relabel(c.app, "debug")
			w.Advance(10 * time.Second)
			w.Relabel("debug", c.app)
			w.Advance(time.Minute)
			if got := strings.Count(w.DaemonPods(c.app), "ready"); got != c.want || w.Events(p.Name)["Adopted"] != 1 {
				t.Errorf("%s has Pods %s, want %d ready; events of the released Pod: %v", c.app, w.DaemonPods(c.app), c.want, w.Events(p.Name))
			}
			for _, pod := range w.Pods() {
				if pod.Labels["app"] == c.app && len(pod.OwnerReferences) != 1 {
					t.Errorf("pod %s has owners %v, want exactly one", pod.Name, pod.OwnerReferences)
				}
			}
		}
		w.WantComplete("web", 2)
	})
}

// Two instances of an exclusive Pod must never run at once, so the Pod is not released and replaced
// when its labels change.
func TestExclusivePodIsNotReleased(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("ledger", 1, "v1", func(d *appsv1.Deployment) {
			d.Spec.Template.Annotations = map[string]string{object.AnnotationExclusive: "true"}
		})
		w.Settle()
		p := w.Relabel("ledger", "debug")
		w.Advance(10 * time.Second)
		if all := w.Pods(); len(all) != 1 || all[0].UID != p.UID || len(all[0].OwnerReferences) != 1 {
			t.Errorf("got %d Pods, want only the original; first is %+v", len(all), all[0].ObjectMeta)
		}
	})
}
