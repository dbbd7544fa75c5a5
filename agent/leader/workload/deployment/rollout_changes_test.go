package deployment_test

import (
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Each case changes the Deployment during a healthy rollout.
func TestUserChangesDuringRollout(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		do     func(*leadertest.World)
		images map[string]int
	}{
		"new version":       {func(w *leadertest.World) { w.Deploy("web", 4, "web:v3", withConfig, leadertest.Rolling(1, 0)) }, map[string]int{"web:v3": 4}},
		"bad version":       {func(w *leadertest.World) { w.Deploy("web", 4, "web:crash", withConfig, leadertest.Rolling(1, 0)) }, map[string]int{"web:v1": 4}},
		"old version":       {func(w *leadertest.World) { w.Deploy("web", 4, "web:v1", withConfig, leadertest.Rolling(1, 0)) }, map[string]int{"web:v1": 4}},
		"same version":      {func(w *leadertest.World) { w.Deploy("web", 4, "web:v2", withConfig, leadertest.Rolling(1, 0)) }, map[string]int{"web:v2": 4}},
		"more":              {func(w *leadertest.World) { w.EditDeployment("web", leadertest.Replicas(7)) }, map[string]int{"web:v2": 7}},
		"fewer":             {func(w *leadertest.World) { w.EditDeployment("web", leadertest.Replicas(1)) }, map[string]int{"web:v2": 1}},
		"undo":              {func(w *leadertest.World) { undoTo(w, "web:v1") }, map[string]int{"web:v1": 4}},
		"undo and scale up": {func(w *leadertest.World) { undoTo(w, "web:v1"); w.EditDeployment("web", leadertest.Replicas(6)) }, map[string]int{"web:v1": 6}},
	} {
		for at := 50 * time.Millisecond; at < 500*time.Millisecond; at += leadertest.Stride(150 * time.Millisecond) {
			t.Run(fmt.Sprint(name, " after ", at), func(t *testing.T) {
				leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
					setMode(w, "slow")
					setPassword(w, "one")
					w.Deploy("web", 4, "web:v1", withConfig, leadertest.Rolling(1, 0))
					w.Settle()
					minReady := w.TrackMinReady("web")
					w.Deploy("web", 4, "web:v2", withConfig, leadertest.Rolling(1, 0))
					w.Sleep(at)
					tt.do(w)
					w.Sleep(20 * time.Second)
					wantImages(w, "at the end", tt.images)
					if want := min(4, tt.images["web:v2"]+tt.images["web:v1"]+tt.images["web:v3"]); minReady() < want {
						t.Errorf("minimum ready Pods = %d, want at least %d", minReady(), want)
					}
				})
			})
		}
	}
}

func TestPromoteOrAbortDrainingCanary(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	canary := annotated(object.AnnotationCanary, "1")
	for name, change := range map[string]func(*appsv1.Deployment){"start first": leadertest.Rolling(1, 0), "stop first": leadertest.Rolling(0, 1), "port": onPort(80)} {
		for at := 50 * time.Millisecond; at < time.Second; at += 150 * time.Millisecond {
			for _, action := range []string{"promoted", "aborted", "left"} {
				t.Run(fmt.Sprint(name, " ", action, " after ", at), func(t *testing.T) {
					leadertest.Run(t, []string{"n1", "n2", "n3", "n4"}, func(w *leadertest.World) {
						w.Deploy("web", 3, "web:v1", change, canary, leadertest.ProgressDeadline(60))
						w.Settle()
						w.Deploy("web", 3, "web:v2", change, canary, leadertest.ProgressDeadline(60))
						w.Sleep(5 * time.Second)
						wantImages(w, "initially", map[string]int{"web:v1": 2, "web:v2": 1})
						minReady := w.TrackMinReady("web")
						node := ""
						for _, p := range w.Pods() {
							if p.Spec.Containers[0].Image == "web:v2" {
								node = p.Spec.NodeName
							}
						}
						w.Drain(node, time.Hour, false)
						w.Sleep(at)
						want := map[string]int{"web:v1": 2, "web:v2": 1}
						switch action {
						case "promoted":
							promote(w, "web")
							want = map[string]int{"web:v2": 3}
						case "aborted":
							w.Deploy("web", 3, "web:v1", change, canary, leadertest.ProgressDeadline(60))
							want = map[string]int{"web:v1": 3}
						}
						w.Sleep(5 * time.Minute)
						wantImages(w, "at the end", want)
						if byNode := w.PodsByNode(); byNode[node] > 0 || minReady() < 2 {
							t.Errorf("Pods by node = %v, minimum ready = %d; want an empty drained node and at least 2", byNode, minReady())
						}
					})
				})
			}
		}
	}
}

// Every budget must be honored, and bad versions must not block other Deployments.
func TestFiftyConcurrentRollouts(t *testing.T) {
	leadertest.SkipIfShort(t)
	leadertest.Run(t, []string{"n1", "n2", "n3", "n4"}, func(w *leadertest.World) {
		names := make([]string, 50)
		for i := range names {
			names[i] = fmt.Sprintf("web%02d", i)
			w.PutBudget(names[i], 2)
			w.Deploy(names[i], 3, "web:v1", leadertest.Rolling(i%2, 1-i%2))
		}
		w.Sleep(10 * time.Second)
		w.Watch(func(txn *logv1.Txn) {
			for _, op := range txn.GetOps() {
				if row, ok := w.Store.Get(state.KeyOf(op.GetKey())); ok && row.Key.Kind == object.KindPod {
					if p := leadertest.Decode[corev1.Pod](w, row); p.DeletionTimestamp != nil && w.ReadyPods(p.Labels["app"]) < 2 {
						t.Errorf("%s is terminating while fewer than 2 other Pods are ready", p.Name)
					}
				}
			}
		})
		for i, name := range names {
			image := "web:v2"
			if i%10 == 0 {
				image = "web:crash"
			}
			w.Deploy(name, 3, image, leadertest.Rolling(i%2, 1-i%2))
		}
		w.Sleep(time.Minute)
		for i, name := range names {
			if i%10 > 0 {
				w.WantComplete(name, 3)
			} else if c := w.Progressing(name); c.Reason != object.ReasonRolledBack {
				t.Errorf("%s: progress = %s (%s), want a rollback", name, c.Reason, c.Message)
			}
		}
		wantImages(w, "at the end", map[string]int{"web:v2": 135, "web:v1": 15})
	})
}
