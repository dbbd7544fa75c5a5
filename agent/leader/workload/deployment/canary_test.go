package deployment_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

func paused(is bool) func(*appsv1.Deployment) { //nolint:unparam // reads better
	return func(d *appsv1.Deployment) { d.Spec.Paused = is }
}

func promote(w *leadertest.World, name string) {
	w.T.Helper()
	hash := object.TemplateHash(&w.Deployment(name).Spec.Template)
	w.EditDeployment(name, noted(object.AnnotationPromoted, hash))
}

func TestACanaryWaitsForSomebodysWord(t *testing.T) {
	t.Parallel()
	canary := noted(object.AnnotationCanary, "2")
	begin := func(w *leadertest.World) {
		w.Deploy("web", 5, "web:v1", leadertest.Rolling(1, 0), canary, leadertest.ProgressDeadline(60))
		w.Settle()
		wantImages(w, "at first, with nothing to compare with", map[string]int{"web:v1": 5})
		w.EnforceBounds(6, 5)
		w.Deploy("web", 5, "web:v2", leadertest.Rolling(1, 0), canary, leadertest.ProgressDeadline(60))
		w.Sleep(10 * time.Minute)
		wantImages(w, "after ten minutes", map[string]int{"web:v1": 3, "web:v2": 2})
		w.WantProgress("after ten minutes", object.ReasonCanary, "2 of 5 are of revision 2")
	}
	t.Run("promoted", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			begin(w)
			promote(w, "web")
			w.Sleep(10 * time.Second)
			wantImages(w, "then", map[string]int{"web:v2": 5})
			w.WantProgress("then", object.ReasonComplete)
		})
	})
	t.Run("aborted", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			begin(w)
			w.Deploy("web", 5, "web:v1", leadertest.Rolling(1, 0), canary)
			w.Sleep(10 * time.Second)
			wantImages(w, "then", map[string]int{"web:v1": 5})
			w.WantProgress("then", object.ReasonComplete)
		})
	})
	t.Run("scaled, and a machine lost", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			begin(w)
			w.Watch(nil)
			w.EditDeployment("web", leadertest.Replicas(8))
			w.Sleep(10 * time.Second)
			wantImages(w, "scaled up", map[string]int{"web:v1": 6, "web:v2": 2})
			w.PowerOff("n3")
			w.Sleep(10 * time.Second)
			wantImages(w, "with a machine less", map[string]int{"web:v1": 6, "web:v2": 2})
			w.EditDeployment("web", leadertest.Replicas(1))
			w.Sleep(10 * time.Second)
			wantImages(w, "scaled down to less than the canary", map[string]int{"web:v2": 1})
			w.WantProgress("scaled down to less than the canary", object.ReasonCanary)
		})
	})
	t.Run("back to an old version is a canary too", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			begin(w)
			promote(w, "web")
			w.Sleep(10 * time.Second)
			w.Deploy("web", 5, "web:v1", leadertest.Rolling(1, 0), canary)
			w.Sleep(10 * time.Second)
			wantImages(w, "then", map[string]int{"web:v1": 2, "web:v2": 3})
		})
	})
}

func TestACanaryThatFailsIsRolledBack(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		canary := noted(object.AnnotationCanary, "1")
		w.Deploy("web", 4, "web:v1", leadertest.Rolling(1, 0), canary)
		w.Settle()
		w.EnforceBounds(5, 4)
		before := w.PodUIDs()
		w.Deploy("web", 4, "web:crash", leadertest.Rolling(1, 0), canary)
		w.Sleep(5 * time.Second)
		wantImages(w, "after 5 s", map[string]int{"web:v1": 4})
		w.WantProgress("after 5 s", object.ReasonRolledBack)
		for uid := range w.PodUIDs() {
			if !before[uid] {
				t.Errorf("pod %s is new", uid)
			}
		}
	})
}

func TestAPauseHoldsARollout(t *testing.T) {
	t.Parallel()
	slow := func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 5 }
	begin := func(w *leadertest.World) {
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
	t.Run("until it goes on", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			begin(w)
			w.EditDeployment("web", paused(false))
			w.Settle()
			w.WantProgress("going on", "RevisionUpdated")
			w.Sleep(time.Minute)
			wantImages(w, "in the end", map[string]int{"web:v2": 4})
		})
	})
	t.Run("not evictions", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			begin(w)
			out := w.Pods()[0]
			out.Status.Conditions = append(out.Status.Conditions, corev1.PodCondition{Type: corev1.DisruptionTarget, Status: corev1.ConditionTrue, Reason: "EvictionByEvictionAPI"})
			w.Put(out)
			w.Sleep(10 * time.Second)
			if w.PodUIDs()[out.UID] || len(w.Pods()) != 4 {
				t.Errorf("%d Pods, and the evicted one there: %t; want 4 without it", len(w.Pods()), w.PodUIDs()[out.UID])
			}
			if got := podsByImage(w)["web:v2"]; got > 2 {
				t.Errorf("%d Pods of the new version, and the rollout is paused at 2", got)
			}
		})
	})
	t.Run("before it has begun", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			w.Deploy("web", 3, "web:v1")
			w.Settle()
			w.Deploy("web", 3, "web:crash")
			w.Sleep(5 * time.Second)
			w.WantProgress("at first", object.ReasonRolledBack)
			w.Deploy("web", 3, "web:v3", paused(true))
			w.EditDeployment("web", leadertest.Replicas(5))
			w.Settle()
			wantImages(w, "paused and scaled", map[string]int{"web:v1": 5})
			w.EditDeployment("web", paused(false))
			w.Sleep(10 * time.Second)
			wantImages(w, "in the end", map[string]int{"web:v3": 5})
		})
	})
}

func TestAVersionThatFailsWhilePausedIsRolledBackOnceItGoesOn(t *testing.T) {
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
		wantImages(w, "in the end", map[string]int{"web:v1": 3})
		w.WantProgress("in the end", object.ReasonRolledBack)
	})
}
