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

func TestABadVersionIsRolledBackWhateverTheStrategy(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	for name, tt := range map[string]func(*appsv1.Deployment){
		"start first": leadertest.Rolling(1, 0), "stop first": leadertest.Rolling(0, 1), "many": leadertest.Rolling(0, 3), "recreate": leadertest.Recreate, "exclusive": leadertest.Exclusive, "folder": writesTo(false),
		"port": onPort(8080),
	} {
		for _, n := range []int32{0, 1, 3} {
			if name == "exclusive" && n == 3 {
				continue
			}
			for _, slack := range []int{-1, 0, 1} {
				t.Run(fmt.Sprint(name, " of ", n, ", budget ", slack), func(t *testing.T) {
					leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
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
							t.Errorf("Pods by image: %v, want %d of the old version", got, n)
						}
						w.Delete(state.Key{Kind: object.KindPodDisruptionBudget, Namespace: "default", Name: "web"})
						w.Deploy("web", n, "web:v3", tt, leadertest.ProgressDeadline(60))
						w.Sleep(time.Minute)
						wantImages(w, "with a good one", map[string]int{"web:v3": int(n)})
						w.WantProgress("with a good one", object.ReasonComplete)
					})
				})
			}
		}
	}
}

func TestWhatMeetsACanary(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	canary := noted(object.AnnotationCanary, "1")
	begin := func(w *leadertest.World) {
		setMode(w, "slow")
		setPassword(w, "one")
		w.Deploy("web", 4, "web:v1", leadertest.Rolling(1, 0), canary, reads, leadertest.ProgressDeadline(60))
		w.Settle()
		w.Deploy("web", 4, "web:v2", leadertest.Rolling(1, 0), canary, reads, leadertest.ProgressDeadline(60))
		w.Sleep(5 * time.Second)
		wantImages(w, "at first", map[string]int{"web:v1": 3, "web:v2": 1})
		w.WantProgress("at first", object.ReasonCanary)
	}
	t.Run("a bad version", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			begin(w)
			w.Deploy("web", 4, "web:crash", leadertest.Rolling(1, 0), canary, reads, leadertest.ProgressDeadline(60))
			w.Sleep(10 * time.Second)
			wantImages(w, "then", map[string]int{"web:v1": 4})
			w.WantProgress("then", object.ReasonRolledBack, "revision 3 was rolled back to revision 1")
		})
	})
	t.Run("a drain", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			w.PutBudget("web", 4)
			begin(w)
			for _, p := range w.Pods() {
				if p.Spec.Containers[0].Image == "web:v2" {
					w.Drain(p.Spec.NodeName, time.Hour, false)
				}
			}
			w.Sleep(10 * time.Minute)
			wantImages(w, "then", map[string]int{"web:v1": 3, "web:v2": 1})
			w.WantProgress("then", object.ReasonCanary)
			if m := w.Evictions(); len(m) > 0 {
				t.Errorf("marked %v", m)
			}
		})
	})
	t.Run("a ConfigMap deleted, promoted before", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			begin(w)
			promoteAll(w, "web")
			w.Delete(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"})
			w.Sleep(20 * time.Second)
			wantImages(w, "then", map[string]int{"web:v2": 4})
			wantSeen(w, "then", "slow/one 4")
		})
	})
	t.Run("a ConfigMap deleted, promoted after", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			begin(w)
			w.Delete(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"})
			w.Settle()
			promoteAll(w, "web")
			w.Sleep(20 * time.Second)
			wantImages(w, "then", map[string]int{"web:v2": 4})
			wantSeen(w, "then", "slow/one 4")
		})
	})
	t.Run("a ConfigMap changed", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			begin(w)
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

// promoteAll promotes as the API does: by the hash with all that is read.
func promoteAll(w *leadertest.World, name string) {
	hash := object.WantRevision(w.Deployment(name), w.Store.Get, object.ContentHash(leadertest.Sealer{})).Hash
	w.EditDeployment(name, noted(object.AnnotationPromoted, hash))
}

// A rolled back Deployment in all that may happen to it.
func TestARolledBackDeploymentIsLikeAnyOther(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	for name, do := range map[string]func(*leadertest.World){
		"drain":           func(w *leadertest.World) { w.Drain("n2", time.Hour, false) },
		"loss":            func(w *leadertest.World) { w.PowerOff("n3") },
		"pause":           func(w *leadertest.World) { w.EditDeployment("web", paused(true)) },
		"pause and drain": func(w *leadertest.World) { w.EditDeployment("web", paused(true)); w.Drain("n2", time.Hour, false) },
		"pause and go on": func(w *leadertest.World) {
			w.EditDeployment("web", paused(true))
			w.Settle()
			w.EditDeployment("web", paused(false))
		},
		"no config": func(w *leadertest.World) {
			w.Delete(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"})
		},
		"no config, then the same": func(w *leadertest.World) {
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
					w.Deploy("web", 4, "web:v1", reads, leadertest.Rolling(0, 1), leadertest.ProgressDeadline(60))
					w.Settle()
					w.Deploy("web", 4, "web:crash", reads, leadertest.Rolling(0, 1), leadertest.ProgressDeadline(60))
					w.Sleep(after)
					do(w)
					w.Sleep(15 * time.Minute)
					w.EditDeployment("web", paused(false)) // what has not failed by then does so now
					w.Sleep(time.Minute)
					wantImages(w, "in the end", map[string]int{"web:v1": 4})
					w.WantProgress("in the end", object.ReasonRolledBack)
				})
			})
		}
	}
}

func TestARestartTriesAgain(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		w.Deploy("web", 3, "web:crash", leadertest.Rolling(1, 0))
		w.Sleep(5 * time.Second)
		w.EditDeployment("web", func(d *appsv1.Deployment) { d.Spec.Template.Annotations = map[string]string{"restartedAt": "now"} })
		w.Sleep(300 * time.Millisecond)
		w.WantProgress("at first", deployment.ReasonProgress)
		w.Sleep(10 * time.Second)
		w.WantProgress("then", object.ReasonRolledBack, "revision 3 was rolled back to revision 1")
		wantImages(w, "then", map[string]int{"web:v1": 3})
	})
}

func TestWhereverItsLeaderDiesARolloutEndsAsItWouldHave(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	canary := noted(object.AnnotationCanary, "1")
	for name, tt := range map[string]struct {
		do     func(*leadertest.World)
		images map[string]int
		seen   string
		reason string
	}{
		"rollback":             {func(w *leadertest.World) { w.Deploy("web", 3, "web:crash", reads, leadertest.Rolling(1, 0)) }, map[string]int{"web:v1": 3}, "slow/one 3", object.ReasonRolledBack},
		"rollback of Recreate": {func(w *leadertest.World) { w.Deploy("web", 3, "web:crash", reads, leadertest.Recreate) }, map[string]int{"web:v1": 3}, "slow/one 3", object.ReasonRolledBack},
		"canary":               {func(w *leadertest.World) { w.Deploy("web", 3, "web:v2", reads, leadertest.Rolling(1, 0), canary) }, map[string]int{"web:v1": 2, "web:v2": 1}, "slow/one 3", object.ReasonCanary},
		"config":               {func(w *leadertest.World) { setMode(w, "fast") }, map[string]int{"web:v1": 3}, "fast/one 3", object.ReasonComplete},
		"stop first and drain": {func(w *leadertest.World) {
			w.Deploy("web", 3, "web:v2", reads, leadertest.Rolling(0, 1))
			w.Drain("n2", time.Hour, false)
		}, map[string]int{"web:v2": 3}, "slow/one 3", object.ReasonComplete},
		"recreate and drain": {func(w *leadertest.World) {
			w.Deploy("web", 3, "web:v2", reads, leadertest.Recreate)
			w.Drain("n2", time.Hour, false)
		}, map[string]int{"web:v2": 3}, "slow/one 3", object.ReasonComplete},
		"port": {func(w *leadertest.World) { w.Deploy("web", 3, "web:v2", reads, leadertest.Rolling(1, 0), onPort(80)) }, map[string]int{"web:v2": 3}, "slow/one 3", object.ReasonComplete},
		"rollback and loss": {func(w *leadertest.World) {
			w.Deploy("web", 3, "web:crash", reads, leadertest.Rolling(1, 0))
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
					w.Deploy("web", 3, "web:v1", reads, leadertest.Rolling(1, 0))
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
					wantImages(w, "in the end", tt.images)
					wantSeen(w, "in the end", tt.seen)
					w.WantProgress("in the end", tt.reason)
				})
			})
		}
	}
}

func TestEventsOfARolloutCountWhatMaxSurgeCounts(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1", leadertest.Rolling(2, 1))
		w.Settle()
		w.EditDeployment("web", func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = "web:v2" })
		w.Sleep(time.Minute)
		w.WantComplete("web", 6)
		var counts []int
		for _, row := range w.Store.List(object.KindEvent, "", "") {
			text := leadertest.Decode[corev1.Event](w, row).Message
			if _, rest, made := strings.Cut(text, " of revision 2, so that there are "); made {
				var n int
				if _, err := fmt.Sscanf(rest, "%d of all revisions, not counting terminating Pods", &n); err != nil {
					t.Errorf("%q does not say what it counts: %v", text, err)
				}
				counts = append(counts, n)
			}
		}
		if len(counts) < 2 || slices.Min(counts) < 6 || slices.Max(counts) > 8 {
			t.Errorf("the events count %v Pods, want several counts from 6 to 8", counts)
		}
	})
}

func TestEventsTellOfOnePodAsOfOne(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		w.EditDeployment("web", leadertest.Replicas(3))
		w.Settle()
		w.EditDeployment("web", leadertest.Replicas(2))
		w.Settle()
		w.PowerOff(w.Pods()[0].Spec.NodeName)
		w.Settle()
		told := map[string]bool{}
		for _, row := range w.Store.List(object.KindEvent, "", "") {
			told[leadertest.Decode[corev1.Event](w, row).Message] = true
		}
		for _, want := range []string{
			"made one Pod of revision 1, so that there is one", "made 2 Pods of revision 1, so that there are 3",
			"removed one Pod, as fewer replicas are wanted",
		} {
			if !told[want] {
				t.Errorf("nobody tells %q, only %q", want, slices.Sorted(maps.Keys(told)))
			}
		}
		if !slices.ContainsFunc(slices.Sorted(maps.Keys(told)), func(text string) bool { return strings.HasPrefix(text, "replaced one Pod, as ") }) {
			t.Errorf("nobody tells of the Pod that was replaced, only %q", slices.Sorted(maps.Keys(told)))
		}
	})
}
