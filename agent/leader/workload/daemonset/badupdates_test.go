package daemonset_test

import (
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

// Several bad updates in a row must not take down more Pods than a single bad update does.
func TestBadUpdatesDoNotAddUp(t *testing.T) {
	for kind, put := range map[string]func(w *leadertest.World, image string){
		"DaemonSet":   func(w *leadertest.World, image string) { w.PutDaemonSet("app", image) },
		"StatefulSet": func(w *leadertest.World, image string) { w.PutStatefulSet("app", 3, image) },
		"Deployment":  func(w *leadertest.World, image string) { w.Deploy("app", 3, image, leadertest.Rolling(0, 1)) },
		"Deployment with surge": func(w *leadertest.World, image string) {
			w.Deploy("app", 3, image, leadertest.Rolling(1, 1))
		},
	} {
		t.Run(kind, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				put(w, "v1")
				w.Advance(time.Minute)
				for _, image := range []string{"a:sick", "b:sick", "c:sick", "a:sick"} {
					put(w, image)
					w.Advance(12 * time.Second)
					if ready := w.ReadyPods("app"); ready != 2 {
						t.Errorf("%d Pods are ready after the update to %s, want 2", ready, image)
					}
				}
				put(w, "v2")
				w.Advance(time.Minute)
				if ready := w.ReadyPods("app"); ready != 3 {
					t.Errorf("%d Pods are ready after a good update, want 3", ready)
				}
			})
		})
	}
}
