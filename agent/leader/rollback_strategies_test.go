package leader

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestABadVersionIsRolledBackWhateverTheStrategy(t *testing.T) {
	for name, tt := range map[string]func(*appsv1.Deployment){
		"start first": rolling(1, 0), "stop first": rolling(0, 1), "many": rolling(0, 3), "recreate": recreated, "exclusive": exclusive, "folder": writesTo(false),
		"port": onPort(8080),
	} {
		for _, n := range []int32{0, 1, 3} {
			if name == "exclusive" && n == 3 {
				continue
			}
			for _, slack := range []int{-1, 0, 1} {
				t.Run(fmt.Sprint(name, " of ", n, ", budget ", slack), func(t *testing.T) {
					inWorld(t, three, func(w *world) {
						if slack >= 0 {
							w.guard("web", max(0, int(n)-slack))
						}
						w.deploy("web", max(n, 1), "web:v1", tt, within(60))
						w.settle()
						w.alter("web", scaled(n))
						w.settle()
						w.deploy("web", n, "web:crash", tt, within(60))
						w.sleep(30 * time.Second)
						if n == 0 {
							w.alter("web", scaled(1))
							w.sleep(30 * time.Second)
							w.wantImages("scaled", map[string]int{"web:v1": 1})
							return
						}
						if got := w.images(); got["web:v1"] != int(n) {
							t.Errorf("Pods by image: %v, want %d of the old version", got, n)
						}
						w.remove(state.Key{Kind: object.KindPodDisruptionBudget, Namespace: "default", Name: "web"})
						w.deploy("web", n, "web:v3", tt, within(60))
						w.sleep(time.Minute)
						w.wantImages("with a good one", map[string]int{"web:v3": int(n)})
						w.wantProgress("with a good one", object.ReasonComplete)
					})
				})
			}
		}
	}
}

func TestWhatMeetsACanary(t *testing.T) {
	canary := noted(object.AnnotationCanary, "1")
	begin := func(w *world) {
		w.setMode("slow")
		w.setPassword("one")
		w.deploy("web", 4, "web:v1", rolling(1, 0), canary, reads, within(60))
		w.settle()
		w.deploy("web", 4, "web:v2", rolling(1, 0), canary, reads, within(60))
		w.sleep(5 * time.Second)
		w.wantImages("at first", map[string]int{"web:v1": 3, "web:v2": 1})
		w.wantProgress("at first", object.ReasonCanary)
	}
	t.Run("a bad version", func(t *testing.T) {
		inWorld(t, three, func(w *world) {
			begin(w)
			w.deploy("web", 4, "web:crash", rolling(1, 0), canary, reads, within(60))
			w.sleep(10 * time.Second)
			w.wantImages("then", map[string]int{"web:v1": 4})
			w.wantProgress("then", object.ReasonRolledBack, "revision 3 was rolled back to revision 1")
		})
	})
	t.Run("a drain", func(t *testing.T) {
		inWorld(t, three, func(w *world) {
			w.guard("web", 4)
			begin(w)
			for _, p := range w.pods() {
				if p.Spec.Containers[0].Image == "web:v2" {
					w.drain(p.Spec.NodeName, time.Hour, false)
				}
			}
			w.sleep(10 * time.Minute)
			w.wantImages("then", map[string]int{"web:v1": 3, "web:v2": 1})
			w.wantProgress("then", object.ReasonCanary)
			if m := w.marked(); len(m) > 0 {
				t.Errorf("marked %v", m)
			}
		})
	})
	t.Run("a ConfigMap deleted, promoted before", func(t *testing.T) {
		inWorld(t, three, func(w *world) {
			begin(w)
			w.promoteAll("web")
			w.remove(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"})
			w.sleep(20 * time.Second)
			w.wantImages("then", map[string]int{"web:v2": 4})
			w.wantSeen("then", "slow/one 4")
		})
	})
	t.Run("a ConfigMap deleted, promoted after", func(t *testing.T) {
		inWorld(t, three, func(w *world) {
			begin(w)
			w.remove(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"})
			w.settle()
			w.promoteAll("web")
			w.sleep(20 * time.Second)
			w.wantImages("then", map[string]int{"web:v2": 4})
			w.wantSeen("then", "slow/one 4")
		})
	})
	t.Run("a ConfigMap changed", func(t *testing.T) {
		inWorld(t, three, func(w *world) {
			begin(w)
			w.setMode("fast")
			w.sleep(20 * time.Second)
			w.wantImages("then", map[string]int{"web:v1": 3, "web:v2": 1})
			w.wantSeen("then", "fast/one 1, slow/one 3")
			w.setMode("slow")
			w.sleep(20 * time.Second)
			w.wantSeen("then", "slow/one 4")
			w.wantImages("then", map[string]int{"web:v1": 3, "web:v2": 1})
		})
	})
}

// promoteAll promotes as the API does: by the hash with all that is read.
func (w *world) promoteAll(name string) {
	hash := object.WantRevision(w.deployment(name), w.store.Get, object.ContentHash(sealer{})).Hash
	w.alter(name, noted(object.AnnotationPromoted, hash))
}

// A rolled back Deployment in all that may happen to it.
func TestARolledBackDeploymentIsLikeAnyOther(t *testing.T) {
	for name, do := range map[string]func(*world){
		"drain":           func(w *world) { w.drain("n2", time.Hour, false) },
		"loss":            func(w *world) { w.cut("n3") },
		"pause":           func(w *world) { w.alter("web", paused(true)) },
		"pause and drain": func(w *world) { w.alter("web", paused(true)); w.drain("n2", time.Hour, false) },
		"pause and go on": func(w *world) { w.alter("web", paused(true)); w.settle(); w.alter("web", paused(false)) },
		"no config":       func(w *world) { w.remove(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"}) },
		"no config, then the same": func(w *world) {
			w.remove(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "app"})
			w.settle()
			w.setMode("slow")
		},
	} {
		for _, after := range []time.Duration{300 * time.Millisecond, 1200 * time.Millisecond, 10 * time.Second} {
			t.Run(name+after.String(), func(t *testing.T) {
				inWorld(t, three, func(w *world) {
					w.setMode("slow")
					w.setPassword("one")
					w.guard("web", 3)
					w.deploy("web", 4, "web:v1", reads, rolling(0, 1), within(60))
					w.settle()
					w.deploy("web", 4, "web:crash", reads, rolling(0, 1), within(60))
					w.sleep(after)
					do(w)
					w.sleep(15 * time.Minute)
					w.alter("web", paused(false)) // what has not failed by then does so now
					w.sleep(time.Minute)
					w.wantImages("in the end", map[string]int{"web:v1": 4})
					w.wantProgress("in the end", object.ReasonRolledBack)
				})
			})
		}
	}
}

func TestARestartTriesAgain(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.deploy("web", 3, "web:v1", rolling(1, 0))
		w.settle()
		w.deploy("web", 3, "web:crash", rolling(1, 0))
		w.sleep(5 * time.Second)
		w.alter("web", func(d *appsv1.Deployment) { d.Spec.Template.Annotations = map[string]string{"restartedAt": "now"} })
		w.sleep(300 * time.Millisecond)
		w.wantProgress("at first", deployment.ReasonProgress)
		w.sleep(10 * time.Second)
		w.wantProgress("then", object.ReasonRolledBack, "revision 3 was rolled back to revision 1")
		w.wantImages("then", map[string]int{"web:v1": 3})
	})
}

// dieAfter ends the leader with its n-th transaction from now on.
func (w *world) dieAfter(n int) (died func() bool) {
	w.watch(func(*logv1.Txn) {
		if n--; n == 0 {
			w.stop()
		}
	})
	return func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return n <= 0
	}
}

func TestWhereverItsLeaderDiesARolloutEndsAsItWouldHave(t *testing.T) {
	canary := noted(object.AnnotationCanary, "1")
	for name, tt := range map[string]struct {
		do     func(*world)
		images map[string]int
		seen   string
		reason string
	}{
		"rollback":             {func(w *world) { w.deploy("web", 3, "web:crash", reads, rolling(1, 0)) }, map[string]int{"web:v1": 3}, "slow/one 3", object.ReasonRolledBack},
		"rollback of Recreate": {func(w *world) { w.deploy("web", 3, "web:crash", reads, recreated) }, map[string]int{"web:v1": 3}, "slow/one 3", object.ReasonRolledBack},
		"canary":               {func(w *world) { w.deploy("web", 3, "web:v2", reads, rolling(1, 0), canary) }, map[string]int{"web:v1": 2, "web:v2": 1}, "slow/one 3", object.ReasonCanary},
		"config":               {func(w *world) { w.setMode("fast") }, map[string]int{"web:v1": 3}, "fast/one 3", object.ReasonComplete},
		"stop first and drain": {func(w *world) {
			w.deploy("web", 3, "web:v2", reads, rolling(0, 1))
			w.drain("n2", time.Hour, false)
		}, map[string]int{"web:v2": 3}, "slow/one 3", object.ReasonComplete},
		"recreate and drain": {func(w *world) { w.deploy("web", 3, "web:v2", reads, recreated); w.drain("n2", time.Hour, false) }, map[string]int{"web:v2": 3}, "slow/one 3", object.ReasonComplete},
		"port":               {func(w *world) { w.deploy("web", 3, "web:v2", reads, rolling(1, 0), onPort(80)) }, map[string]int{"web:v2": 3}, "slow/one 3", object.ReasonComplete},
		"rollback and loss":  {func(w *world) { w.deploy("web", 3, "web:crash", reads, rolling(1, 0)); w.cut("n3") }, map[string]int{"web:v1": 3}, "slow/one 3", object.ReasonRolledBack},
		"drain and config":   {func(w *world) { w.setMode("fast"); w.drain("n2", time.Hour, false) }, map[string]int{"web:v1": 3}, "fast/one 3", object.ReasonComplete},
	} {
		for n := 1; n < 40; n += 2 {
			t.Run(fmt.Sprint(name, " ", n), func(t *testing.T) {
				inWorld(t, three, func(w *world) {
					w.setMode("slow")
					w.setPassword("one")
					w.guard("web", 2)
					w.deploy("web", 3, "web:v1", reads, rolling(1, 0))
					w.settle()
					died := w.dieAfter(n)
					tt.do(w)
					w.sleep(10 * time.Second)
					if !died() {
						return
					}
					w.resign()
					w.begin()
					w.sleep(20 * time.Second)
					w.wantImages("in the end", tt.images)
					w.wantSeen("in the end", tt.seen)
					w.wantProgress("in the end", tt.reason)
				})
			})
		}
	}
}

func TestEventsOfARolloutCountWhatMaxSurgeCounts(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.deploy("web", 6, "web:v1", rolling(2, 1))
		w.settle()
		w.alter("web", func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = "web:v2" })
		w.sleep(time.Minute)
		w.wantComplete("web", 6)
		var counts []int
		for _, row := range w.store.List(object.KindEvent, "", "") {
			text := decode[corev1.Event](w, row).Message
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
	inWorld(t, three, func(w *world) {
		w.deploy("web", 1, "web:v1", rolling(1, 0))
		w.settle()
		w.alter("web", scaled(3))
		w.settle()
		w.alter("web", scaled(2))
		w.settle()
		w.cut(w.pods()[0].Spec.NodeName)
		w.settle()
		told := map[string]bool{}
		for _, row := range w.store.List(object.KindEvent, "", "") {
			told[decode[corev1.Event](w, row).Message] = true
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
