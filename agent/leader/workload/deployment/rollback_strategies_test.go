package deployment_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

func TestRollbackWithEveryStrategy(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	for name, tt := range map[string]func(*appsv1.Deployment){
		"start first": leadertest.Rolling(1, 0), "stop first": leadertest.Rolling(0, 1), "many": leadertest.Rolling(0, 3), "recreate": leadertest.Recreate, "exclusive": leadertest.Exclusive, "host path": withHostPath(false),
		"port": onPort(8080),
	} {
		for _, n := range []int32{0, 1, 3} {
			if name == "exclusive" && n == 3 {
				continue
			}
			for _, slack := range []int{-1, 0, 1} {
				t.Run(fmt.Sprint(name, " of ", n, ", budget ", slack), func(t *testing.T) {
					leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
						w.PushImages("web:v1", "web:crash")
						if slack >= 0 {
							w.PutBudget("web", max(0, int(n)-slack))
						}
						w.Deploy("web", max(n, 1), "web:v1", tt, leadertest.ProgressDeadline(60))
						w.Settle()
						w.EditDeployment("web", leadertest.Replicas(n))
						w.Settle()
						w.Deploy("web", n, "web:crash", tt, leadertest.ProgressDeadline(60))
						w.Sleep(30 * time.Second)
						if n == 0 {
							w.EditDeployment("web", leadertest.Replicas(1))
							w.Sleep(30 * time.Second)
							wantImages(w, "scaled", map[string]int{"web:v1": 1})
							return
						}
						if got := podsByImage(w); got["web:v1"] != int(n) {
							t.Errorf("Pods by image = %v, want %d of the old version", got, n)
						}
						w.Delete(state.Key{Kind: object.KindPodDisruptionBudget, Namespace: "default", Name: "web"})
						w.Deploy("web", n, "web:v3", tt, leadertest.ProgressDeadline(60))
						w.Sleep(time.Minute)
						wantImages(w, "with a good version", map[string]int{"web:v3": int(n)})
						w.WantProgress("with a good version", object.ReasonComplete)
					})
				})
			}
		}
	}
}

func TestChangesDuringCanary(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	canary := annotated(object.AnnotationCanary, "1")
	setup := func(w *leadertest.World) {
		setMode(w, "slow")
		setPassword(w, "one")
		w.Deploy("web", 4, "web:v1", leadertest.Rolling(1, 0), canary, withConfig, leadertest.ProgressDeadline(60))
		w.Settle()
		w.Deploy("web", 4, "web:v2", leadertest.Rolling(1, 0), canary, withConfig, leadertest.ProgressDeadline(60))
		w.Sleep(5 * time.Second)
		wantImages(w, "initially", map[string]int{"web:v1": 3, "web:v2": 1})
		w.WantProgress("initially", object.ReasonCanary)
	}
	t.Run("bad version", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			setup(w)
			w.Deploy("web", 4, "web:crash", leadertest.Rolling(1, 0), canary, withConfig, leadertest.ProgressDeadline(60))
			w.Sleep(10 * time.Second)
			wantImages(w, "then", map[string]int{"web:v1": 4})
			w.WantProgress("then", object.ReasonRolledBack, "revision 3 was rolled back to revision 1")
		})
	})
	t.Run("drain", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			w.PutBudget("web", 4)
			setup(w)
			for _, p := range w.Pods() {
				if p.Spec.Containers[0].Image == "web:v2" {
					w.Drain(p.Spec.NodeName, time.Hour, false)
				}
			}
			w.Sleep(10 * time.Minute)
			wantImages(w, "then", map[string]int{"web:v1": 3, "web:v2": 1})
			w.WantProgress("then", object.ReasonCanary)
			if m := w.Evictions(); len(m) > 0 {
				t.Errorf("evictions = %v, want none", m)
			}
		})
	})
	t.Run("promoted, then ConfigMap deleted", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			setup(w)
			promoteAll(w, "web")
			w.Delete(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"})
			w.Sleep(20 * time.Second)
			wantImages(w, "then", map[string]int{"web:v2": 4})
			wantSeen(w, "then", "slow/one 4")
		})
	})
	t.Run("ConfigMap deleted, then promoted", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			setup(w)
			w.Delete(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"})
			w.Settle()
			promoteAll(w, "web")
			w.Sleep(20 * time.Second)
			wantImages(w, "then", map[string]int{"web:v2": 4})
			wantSeen(w, "then", "slow/one 4")
		})
	})
	t.Run("ConfigMap changed", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			setup(w)
			setMode(w, "fast")
			w.Sleep(20 * time.Second)
			wantImages(w, "then", map[string]int{"web:v1": 3, "web:v2": 1})
			wantSeen(w, "then", "fast/one 1, slow/one 3")
			setMode(w, "slow")
			w.Sleep(20 * time.Second)
			wantSeen(w, "then", "slow/one 4")
			wantImages(w, "then", map[string]int{"web:v1": 3, "web:v2": 1})
		})
	})
}

// promoteAll promotes a canary as the API does, using the hash that includes the ConfigMaps and
// Secrets.
func promoteAll(w *leadertest.World, name string) {
	hash := object.DesiredRevisionOf(w.Deployment(name), w.Store.Get, object.ContentHash(leadertest.Sealer{})).Hash
	w.EditDeployment(name, annotated(object.AnnotationPromoted, hash))
}

// A rolled back Deployment must stay rolled back through drains, pauses and config changes.
func TestChangesAfterRollback(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	for name, do := range map[string]func(*leadertest.World){
		"drain":           func(w *leadertest.World) { w.Drain("n2", time.Hour, false) },
		"loss":            func(w *leadertest.World) { w.PowerOff("n3") },
		"pause":           func(w *leadertest.World) { w.EditDeployment("web", paused(true)) },
		"pause and drain": func(w *leadertest.World) { w.EditDeployment("web", paused(true)); w.Drain("n2", time.Hour, false) },
		"pause and resume": func(w *leadertest.World) {
			w.EditDeployment("web", paused(true))
			w.Settle()
			w.EditDeployment("web", paused(false))
		},
		"no config": func(w *leadertest.World) {
			w.Delete(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"})
		},
		"config deleted and recreated": func(w *leadertest.World) {
			w.Delete(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"})
			w.Settle()
			setMode(w, "slow")
		},
	} {
		for _, after := range []time.Duration{300 * time.Millisecond, 1200 * time.Millisecond, 10 * time.Second} {
			t.Run(name+after.String(), func(t *testing.T) {
				leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
					setMode(w, "slow")
					setPassword(w, "one")
					w.PutBudget("web", 3)
					w.Deploy("web", 4, "web:v1", withConfig, leadertest.Rolling(0, 1), leadertest.ProgressDeadline(60))
					w.Settle()
					w.Deploy("web", 4, "web:crash", withConfig, leadertest.Rolling(0, 1), leadertest.ProgressDeadline(60))
					w.Sleep(after)
					do(w)
					w.Sleep(15 * time.Minute)
					w.EditDeployment("web", paused(false)) // a paused rollout only fails after it is resumed
					w.Sleep(time.Minute)
					wantImages(w, "at the end", map[string]int{"web:v1": 4})
					w.WantProgress("at the end", object.ReasonRolledBack)
				})
			})
		}
	}
}

func TestRestartRetriesFailedVersion(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		w.Deploy("web", 3, "web:crash", leadertest.Rolling(1, 0))
		w.Sleep(5 * time.Second)
		w.EditDeployment("web", func(d *appsv1.Deployment) { d.Spec.Template.Annotations = map[string]string{"restartedAt": "now"} })
		w.Sleep(300 * time.Millisecond)
		w.WantProgress("initially", deployment.ReasonProgress)
		w.Sleep(10 * time.Second)
		w.WantProgress("then", object.ReasonRolledBack, "revision 3 was rolled back to revision 1")
		wantImages(w, "then", map[string]int{"web:v1": 3})
	})
}

func TestRolloutSurvivesLeaderLoss(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	canary := annotated(object.AnnotationCanary, "1")
	for name, tt := range map[string]struct {
		do     func(*leadertest.World)
		images map[string]int
		seen   string
		reason string
	}{
		"rollback":             {func(w *leadertest.World) { w.Deploy("web", 3, "web:crash", withConfig, leadertest.Rolling(1, 0)) }, map[string]int{"web:v1": 3}, "slow/one 3", object.ReasonRolledBack},
		"rollback of Recreate": {func(w *leadertest.World) { w.Deploy("web", 3, "web:crash", withConfig, leadertest.Recreate) }, map[string]int{"web:v1": 3}, "slow/one 3", object.ReasonRolledBack},
		"canary":               {func(w *leadertest.World) { w.Deploy("web", 3, "web:v2", withConfig, leadertest.Rolling(1, 0), canary) }, map[string]int{"web:v1": 2, "web:v2": 1}, "slow/one 3", object.ReasonCanary},
		"config":               {func(w *leadertest.World) { setMode(w, "fast") }, map[string]int{"web:v1": 3}, "fast/one 3", object.ReasonComplete},
		"stop first and drain": {func(w *leadertest.World) {
			w.Deploy("web", 3, "web:v2", withConfig, leadertest.Rolling(0, 1))
			w.Drain("n2", time.Hour, false)
		}, map[string]int{"web:v2": 3}, "slow/one 3", object.ReasonComplete},
		"recreate and drain": {func(w *leadertest.World) {
			w.Deploy("web", 3, "web:v2", withConfig, leadertest.Recreate)
			w.Drain("n2", time.Hour, false)
		}, map[string]int{"web:v2": 3}, "slow/one 3", object.ReasonComplete},
		"port": {func(w *leadertest.World) {
			w.Deploy("web", 3, "web:v2", withConfig, leadertest.Rolling(1, 0), onPort(80))
		}, map[string]int{"web:v2": 3}, "slow/one 3", object.ReasonComplete},
		"rollback and loss": {func(w *leadertest.World) {
			w.Deploy("web", 3, "web:crash", withConfig, leadertest.Rolling(1, 0))
			w.PowerOff("n3")
		}, map[string]int{"web:v1": 3}, "slow/one 3", object.ReasonRolledBack},
		"drain and config": {func(w *leadertest.World) { setMode(w, "fast"); w.Drain("n2", time.Hour, false) }, map[string]int{"web:v1": 3}, "fast/one 3", object.ReasonComplete},
	} {
		for n := 1; n < 40; n += 2 {
			t.Run(fmt.Sprint(name, " ", n), func(t *testing.T) {
				leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
					setMode(w, "slow")
					setPassword(w, "one")
					w.PutBudget("web", 2)
					w.Deploy("web", 3, "web:v1", withConfig, leadertest.Rolling(1, 0))
					w.Settle()
					died := w.StopLeaderAfter(n)
					tt.do(w)
					w.Sleep(10 * time.Second)
					if !died() {
						return
					}
					w.StopLeader()
					w.StartLeader()
					w.Sleep(20 * time.Second)
					wantImages(w, "at the end", tt.images)
					wantSeen(w, "at the end", tt.seen)
					w.WantProgress("at the end", tt.reason)
				})
			})
		}
	}
}

func TestEventCountsMatchMaxSurge(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1", leadertest.Rolling(2, 1))
		w.Settle()
		w.EditDeployment("web", func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = "web:v2" })
		w.Sleep(time.Minute)
		w.WantComplete("web", 6)
		var counts []int
		for _, row := range w.Store.List(object.KindEvent, "", "") {
			text := leadertest.Decode[corev1.Event](w, row).Message
			if _, rest, ok := strings.Cut(text, " of revision 2, for a total of "); ok {
				var n int
				if _, err := fmt.Sscanf(rest, "%d across all revisions, not counting terminating Pods", &n); err != nil {
					t.Errorf("%q does not state what it counts: %v", text, err)
				}
				counts = append(counts, n)
			}
		}
		if len(counts) < 2 || slices.Min(counts) < 6 || slices.Max(counts) > 8 {
			t.Errorf("Pod counts in events = %v, want several between 6 and 8", counts)
		}
	})
}

func TestEventsUseSingularForOnePod(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		w.EditDeployment("web", leadertest.Replicas(3))
		w.Settle()
		w.EditDeployment("web", leadertest.Replicas(2))
		w.Settle()
		w.PowerOff(w.Pods()[0].Spec.NodeName)
		w.Settle()
		messages := map[string]bool{}
		for _, row := range w.Store.List(object.KindEvent, "", "") {
			messages[leadertest.Decode[corev1.Event](w, row).Message] = true
		}
		for _, want := range []string{
			"created 1 Pod of revision 1, for a total of 1", "created 2 Pods of revision 1, for a total of 3",
			"removed 1 Pod: the workload was scaled down",
		} {
			if !messages[want] {
				t.Errorf("no event %q in %q", want, slices.Sorted(maps.Keys(messages)))
			}
		}
		if !slices.ContainsFunc(slices.Sorted(maps.Keys(messages)), func(text string) bool { return strings.HasPrefix(text, "Replaced 1 Pod because ") }) {
			t.Errorf("no event for the replaced Pod in %q", slices.Sorted(maps.Keys(messages)))
		}
	})
}
