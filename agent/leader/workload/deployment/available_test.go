package deployment_test

import (
	"maps"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
)

func TestShortLivedVersionReplacesNoPod(t *testing.T) {
	t.Parallel()
	for _, image := range []string{"web:exits", "web:blinks"} {
		for _, replicas := range []int32{1, 3} {
			t.Run(image, func(t *testing.T) {
				leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
					w.Deploy("web", replicas, "web:v1", leadertest.NoProbe, leadertest.Rolling(1, 0))
					w.Settle()
					before := w.PodUIDs()
					w.Deploy("web", replicas, image, leadertest.NoProbe, leadertest.Rolling(1, 0))
					w.Sleep(10 * time.Second)
					w.WantProgress("at the end", object.ReasonRolledBack)
					if got := w.PodUIDs(); !maps.Equal(got, before) {
						t.Errorf("Pods = %v, want the original Pods %v", got, before)
					}
				})
			})
		}
	}
}

func TestExitingPodIsNeverAvailable(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:exits", leadertest.NoProbe)
		for range 100 {
			w.Sleep(50 * time.Millisecond)
			if s := w.Deployment("web").Status; s.AvailableReplicas > 0 {
				t.Fatalf("status = %+v, want no available replicas", s)
			}
		}
	})
}

func TestTimeUntilAvailable(t *testing.T) {
	t.Parallel()
	probed := func(*appsv1.Deployment) {}
	for name, tt := range map[string]struct {
		change      func(*appsv1.Deployment)
		first, next time.Duration // expected duration, with up to 500ms of slack
	}{
		"with probe":      {probed, 0, 0},
		"without probe":   {leadertest.NoProbe, object.SettleTime, 3 * time.Second},
		"minReadySeconds": {func(d *appsv1.Deployment) { leadertest.NoProbe(d); d.Spec.MinReadySeconds = 5 }, 5 * time.Second, 5 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				for i, want := range []time.Duration{tt.first, tt.next} {
					start := time.Now()
					w.Deploy("web", 1, []string{"web:v1", "web:v2"}[i], tt.change)
					for complete := false; !complete; {
						w.Sleep(10 * time.Millisecond)
						d := w.Deployment("web")
						complete = d.Status.ObservedGeneration == d.Generation && apps.Progress(d).Reason == object.ReasonComplete
					}
					if took := time.Since(start); took < want || took > want+500*time.Millisecond {
						t.Errorf("version %d completed after %s, want %s", i+1, took, want)
					}
					w.Settle()
				}
			})
		})
	}
}
