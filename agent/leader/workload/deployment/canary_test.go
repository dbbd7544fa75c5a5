package deployment_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

func paused(value bool) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) { d.Spec.Paused = value }
}

func promote(w *leadertest.World, name string) {
	w.T.Helper()
	hash := object.TemplateHash(&w.Deployment(name).Spec.Template)
	w.EditDeployment(name, annotated(object.AnnotationPromoted, hash))
}

func TestCanaryWaitsForPromotion(t *testing.T) {
	t.Parallel()
	canary := annotated(object.AnnotationCanary, "2")
	setup := func(w *leadertest.World) {
		w.Deploy("web", 5, "web:v1", leadertest.Rolling(1, 0), canary, leadertest.ProgressDeadline(60))
		w.Settle()
		wantImages(w, "first rollout", map[string]int{"web:v1": 5})
		w.EnforceBounds(6, 5)
		w.Deploy("web", 5, "web:v2", leadertest.Rolling(1, 0), canary, leadertest.ProgressDeadline(60))
		w.Sleep(10 * time.Minute)
		wantImages(w, "after ten minutes", map[string]int{"web:v1": 3, "web:v2": 2})
		w.WantProgress("after ten minutes", object.ReasonCanary, "2 of 5 replicas are available at revision 2")
	}
	t.Run("promoted", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			setup(w)
			promote(w, "web")
			w.Sleep(10 * time.Second)
			wantImages(w, "then", map[string]int{"web:v2": 5})
			w.WantProgress("then", object.ReasonComplete)
		})
	})
	t.Run("aborted", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			setup(w)
			w.Deploy("web", 5, "web:v1", leadertest.Rolling(1, 0), canary)
			w.Sleep(10 * time.Second)
			wantImages(w, "then", map[string]int{"web:v1": 5})
			w.WantProgress("then", object.ReasonComplete)
		})
	})
	t.Run("scaling and node loss", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			setup(w)
			w.Watch(nil)
			w.EditDeployment("web", leadertest.Replicas(8))
			w.Sleep(10 * time.Second)
			wantImages(w, "scaled up", map[string]int{"web:v1": 6, "web:v2": 2})
			w.PowerOff("n3")
			w.Sleep(10 * time.Second)
			wantImages(w, "after losing a node", map[string]int{"web:v1": 6, "web:v2": 2})
			w.EditDeployment("web", leadertest.Replicas(1))
			w.Sleep(10 * time.Second)
			wantImages(w, "scaled down below the canary size", map[string]int{"web:v2": 1})
			w.WantProgress("scaled down below the canary size", object.ReasonCanary)
		})
	})
	t.Run("reapplying an old version starts a canary", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			setup(w)
			promote(w, "web")
			w.Sleep(10 * time.Second)
			w.Deploy("web", 5, "web:v1", leadertest.Rolling(1, 0), canary)
			w.Sleep(10 * time.Second)
			wantImages(w, "then", map[string]int{"web:v1": 2, "web:v2": 3})
		})
	})
}

func TestFailedCanaryIsRolledBack(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		canary := annotated(object.AnnotationCanary, "1")
		w.Deploy("web", 4, "web:v1", leadertest.Rolling(1, 0), canary)
		w.Settle()
		w.EnforceBounds(5, 4)
		before := w.PodUIDs()
		w.Deploy("web", 4, "web:crash", leadertest.Rolling(1, 0), canary)
		w.Sleep(5 * time.Second)
		wantImages(w, "after 5s", map[string]int{"web:v1": 4})
		w.WantProgress("after 5s", object.ReasonRolledBack)
		for uid := range w.PodUIDs() {
			if !before[uid] {
				t.Errorf("pod %s was replaced, want only the original Pods", uid)
			}
		}
	})
}

func TestPauseHoldsRollout(t *testing.T) {
	t.Parallel()
	slow := func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 5 }
	setup := func(w *leadertest.World) {
		w.Deploy("web", 4, "web:v1", leadertest.Rolling(1, 0), slow, leadertest.ProgressDeadline(60))
		w.Sleep(10 * time.Second)
		w.EnforceBounds(5, 4)
		w.Deploy("web", 4, "web:v2", leadertest.Rolling(1, 0), slow, leadertest.ProgressDeadline(60))
		w.Sleep(8 * time.Second)
		w.EditDeployment("web", paused(true))
		w.Sleep(10 * time.Minute)
		wantImages(w, "paused", map[string]int{"web:v1": 2, "web:v2": 2})
		w.WantProgress("paused", object.ReasonPaused)
	}
	t.Run("until resumed", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			setup(w)
			w.EditDeployment("web", paused(false))
			w.Settle()
			w.WantProgress("resumed", "RevisionUpdated")
			w.Sleep(time.Minute)
			wantImages(w, "at the end", map[string]int{"web:v2": 4})
		})
	})
	t.Run("evictions proceed", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			setup(w)
			evicted := w.Pods()[0]
			evicted.Status.Conditions = append(evicted.Status.Conditions, corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: "EvictionByEvictionAPI"})
			w.Put(evicted)
			w.Sleep(10 * time.Second)
			if w.PodUIDs()[evicted.UID] || len(w.Pods()) != 4 {
				t.Errorf("got %d Pods, evicted Pod exists: %t; want 4, false", len(w.Pods()), w.PodUIDs()[evicted.UID])
			}
			if got := podsByImage(w)["web:v2"]; got > 2 {
				t.Errorf("got %d Pods of the new version while paused, want at most 2", got)
			}
		})
	})
	t.Run("paused before the rollout starts", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			w.Deploy("web", 3, "web:v1")
			w.Settle()
			w.Deploy("web", 3, "web:crash")
			w.Sleep(5 * time.Second)
			w.WantProgress("initially", object.ReasonRolledBack)
			w.Deploy("web", 3, "web:v3", paused(true))
			w.EditDeployment("web", leadertest.Replicas(5))
			w.Settle()
			wantImages(w, "paused and scaled", map[string]int{"web:v1": 5})
			w.EditDeployment("web", paused(false))
			w.Sleep(10 * time.Second)
			wantImages(w, "at the end", map[string]int{"web:v3": 5})
		})
	})
}

func TestFailureWhilePausedRollsBackOnResume(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		w.Deploy("web", 3, "web:crash", leadertest.Rolling(1, 0))
		w.Sleep(300 * time.Millisecond)
		w.EditDeployment("web", paused(true))
		w.Sleep(time.Minute)
		wantImages(w, "paused", map[string]int{"web:v1": 3, "web:crash": 1})
		w.EditDeployment("web", paused(false))
		w.Settle()
		wantImages(w, "at the end", map[string]int{"web:v1": 3})
		w.WantProgress("at the end", object.ReasonRolledBack)
	})
}
