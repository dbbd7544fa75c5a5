package disruption_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func budgetOf(w *leadertest.World, name string) policyv1.PodDisruptionBudgetStatus {
	w.T.Helper()
	row, ok := w.Store.Get(state.Key{Kind: object.KindPodDisruptionBudget, Namespace: "default", Name: name})
	if !ok {
		w.T.Fatalf("budget %s is gone", name)
	}
	return leadertest.Decode[policyv1.PodDisruptionBudget](w, row).Status
}

func TestADrainedNodeIsLeftWithoutAMomentWithFewerPods(t *testing.T) {
	t.Parallel()
	for name, spec := range map[string]func(*appsv1.Deployment){
		"one more, none missing": leadertest.Rolling(1, 0), "one more, one missing": leadertest.Rolling(1, 1), "four more": leadertest.Rolling(4, 2),
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.Deploy("web", 12, "web:v1", spec)
				w.Settle()
				least := w.TrackMinReady("web")
				w.Drain("n2", time.Minute, false)
				for range 5 {
					w.Settle()
				}
				if on := w.PodsByNode(); on["n2"] != 0 {
					t.Errorf("Pods by node: %v", on)
				}
				w.WantComplete("web", 12)
				if least() < 12 {
					t.Errorf("at one time %d Pods were ready, want 12", least())
				}
				if m := w.Evictions(); len(m) > 0 {
					t.Errorf("Pods elsewhere are marked: %v", m)
				}
			})
		})
	}
}

func TestWhatHasNotLeftByTheDeadlineStays(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0), func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "fast"}
		})
		w.EditNode("n2", func(n *corev1.Node) { n.Labels = map[string]string{"disk": "fast"} })
		w.Settle()
		least := w.TrackMinReady("web")
		w.Drain("n2", 10*time.Second, false)
		w.Settle()
		if got := len(w.Evictions()); got != 3 {
			t.Fatalf("%d Pods are marked, want 3", got)
		}
		time.Sleep(30 * time.Second)
		w.Settle()
		if got := w.Evictions(); len(got) != 0 {
			t.Errorf("after the deadline Pods are marked: %v", got)
		}
		w.WantComplete("web", 3)
		row, _ := w.Store.Get(state.Key{Kind: object.KindNode, Name: "n2"})
		if n := leadertest.Decode[corev1.Node](w, row); !n.Spec.Unschedulable || n.Annotations[object.AnnotationDrain] != "" {
			t.Errorf("the node is cordoned %t and says %v", n.Spec.Unschedulable, n.Annotations)
		}
		if least() != 3 || w.PodsByNode()["n2"] != 3 {
			t.Errorf("%d were ready, %v", least(), w.PodsByNode())
		}
	})
}

func TestUncordonTakesADrainBack(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:v1", leadertest.Rolling(1, 0), func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "fast"}
		})
		w.EditNode("n2", func(n *corev1.Node) { n.Labels = map[string]string{"disk": "fast"} })
		w.Settle()
		w.Drain("n2", time.Hour, false)
		w.Settle()
		w.Uncordon("n2")
		w.Settle()
		w.Settle()
		if got := w.Evictions(); len(got) != 0 {
			t.Errorf("Pods are marked: %v", got)
		}
		w.WantComplete("web", 1)
		w.EditNode("n2", func(n *corev1.Node) { n.Spec.Unschedulable = true })
		w.Settle()
		if got := w.Evictions(); len(got) != 0 {
			t.Errorf("a cordon has brought the drain back: %v", got)
		}
	})
}

func TestABudgetHoldsPodsThatAreStoppedFirst(t *testing.T) {
	t.Parallel()
	recreate := func(d *appsv1.Deployment) {
		d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
	}
	for name, tt := range map[string]struct {
		least, leave int
		strategy     func(*appsv1.Deployment)
	}{
		"none may be away":         {3, 1, recreate},
		"one may be away":          {2, 0, recreate},
		"none, without more Pods":  {3, 1, leadertest.Rolling(0, 1)},
		"one, without more Pods":   {2, 0, leadertest.Rolling(0, 1)},
		"more are wanted than are": {5, 1, recreate},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.PutBudget("web", tt.least)
				w.Deploy("web", 3, "web:v1", tt.strategy)
				w.Settle()
				least := w.TrackMinReady("web")
				w.Drain("n2", time.Hour, false)
				for range 4 {
					w.Settle()
				}
				if got := w.PodsByNode()["n2"]; got != tt.leave {
					t.Errorf("%d Pods are on the node, want %d", got, tt.leave)
				}
				if least() < min(3, tt.least) {
					t.Errorf("at one time %d were ready, want %d", least(), tt.least)
				}
				for _, block := range w.Evictions() {
					if block.Reason != core.BlockedForGood {
						t.Errorf("the Pod is blocked by %+v", block)
					}
				}
			})
		})
	}
}

func TestABudgetHoldsARolloutAndLetsGoOfWhatAPersonTakesAway(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutBudget("web", 4)
		w.Deploy("web", 4, "web:v1", leadertest.Rolling(1, 4))
		w.Settle()
		if s := budgetOf(w, "web"); s.ExpectedPods != 4 || s.CurrentHealthy != 4 || s.DesiredHealthy != 4 || s.DisruptionsAllowed != 0 {
			t.Errorf("the budget says %+v", s)
		}
		least := w.TrackMinReady("web")
		w.Deploy("web", 4, "web:v2", leadertest.Rolling(1, 4))
		for range 6 {
			w.Settle()
		}
		w.WantComplete("web", 4)
		if least() != 4 {
			t.Errorf("at one time %d were ready, want 4", least())
		}
		w.Deploy("web", 1, "web:v2", leadertest.Rolling(1, 4))
		w.Settle()
		w.WantComplete("web", 1)
		w.Deploy("web", 1, "web:v3", leadertest.Rolling(1, 4))
		w.Deploy("web", 0, "web:v3", leadertest.Rolling(1, 4))
		w.Settle()
		w.WantComplete("web", 0)
	})
}

func TestPodsThatFitNowhereElseAreNotStopped(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.EditNode("n2", func(n *corev1.Node) { n.Labels = map[string]string{"disk": "fast"} })
		w.Deploy("db", 1, "db:v1", func(d *appsv1.Deployment) {
			d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
			d.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "fast"}
		})
		w.Settle()
		w.Drain("n2", time.Hour, false)
		w.Settle()
		if ready := w.Deployment("db").Status.ReadyReplicas; ready != 1 {
			t.Errorf("%d Pods are ready, want 1", ready)
		}
		if got := w.Evictions(); !slices.ContainsFunc(got, func(b core.EvictionBlock) bool { return b.Reason == core.BlockedByRoom }) {
			t.Errorf("the Pod says %q", got)
		}
		w.EditNode("n3", func(n *corev1.Node) { n.Labels = map[string]string{"disk": "fast"} })
		w.Settle()
		w.Settle()
		w.WantComplete("db", 1)
		if on := w.PodsByNode(); on["n3"] != 1 {
			t.Errorf("Pods by node: %v", on)
		}
	})
}

func TestTwoDrainsAtOnceRespectABudgetTogether(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3", "n4"}, func(w *leadertest.World) {
		w.PutBudget("web", 3)
		w.Deploy("web", 4, "web:v1", leadertest.Rolling(0, 4))
		w.Settle()
		least := w.TrackMinReady("web")
		w.Drain("n2", time.Hour, false)
		w.Drain("n3", time.Hour, false)
		for range 4 {
			w.Settle()
		}
		if on := w.PodsByNode(); on["n2"]+on["n3"] != 0 {
			t.Errorf("Pods by node: %v", on)
		}
		w.WantComplete("web", 4)
		if least() < 3 {
			t.Errorf("at one time %d were ready, want 3", least())
		}
	})
}

func TestPodsOfNobodyAreEvictedOnlyByForceAndWithinTheirBudget(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutBudget("lonely", 1)
		for _, name := range []string{"one", "two"} {
			w.Put(&corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("u-" + name), Labels: map[string]string{"app": "lonely"}},
				Spec:       corev1.PodSpec{NodeName: "n2", Containers: []corev1.Container{{Name: "main", Image: "i"}}},
				Status:     corev1.PodStatus{Phase: corev1.PodPending},
			})
		}
		w.Settle()
		w.Drain("n2", time.Hour, false)
		w.Settle()
		if on := w.PodsByNode()["n2"]; on != 2 {
			t.Fatalf("%d Pods are left, want 2", on)
		}
		w.Drain("n2", time.Hour, true)
		for range 3 {
			w.Settle()
		}
		if on := w.PodsByNode()["n2"]; on != 1 {
			t.Errorf("%d Pods are left, want 1, which its budget needs", on)
		}
	})
}

func TestADrainGoesOnWhereverItsLeaderDies(t *testing.T) {
	t.Parallel()
	for after := 0; after < 12; after += leadertest.Stride(1) {
		t.Run(fmt.Sprint(after), func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.PutBudget("web", 5)
				w.Deploy("web", 6, "web:v1", leadertest.Rolling(1, 0))
				w.Deploy("db", 1, "db:v1", func(d *appsv1.Deployment) {
					d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
				})
				w.Settle()
				least := w.TrackMinReady("web")
				w.Drain("n2", time.Minute, false)
				time.Sleep(time.Duration(after) * 47 * time.Millisecond)
				w.StopLeader()
				time.Sleep(time.Second)
				w.StartLeader()
				for range 6 {
					w.Settle()
				}
				if on := w.PodsByNode(); on["n2"] != 0 {
					t.Errorf("Pods by node: %v", on)
				}
				w.WantComplete("web", 6)
				w.WantComplete("db", 1)
				if least() < 6 {
					t.Errorf("at one time %d were ready, want 6", least())
				}
			})
		})
	}
}

func TestAPausedDeploymentIsEvictedToo(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		w.Deploy("web", 6, "web:v1", leadertest.Rolling(1, 0), func(d *appsv1.Deployment) { d.Spec.Paused = true })
		w.Settle()
		least := w.TrackMinReady("web")
		w.Drain("n2", time.Minute, false)
		for range 4 {
			w.Settle()
		}
		w.WantComplete("web", 6)
		if on := w.PodsByNode(); on["n2"] != 0 || least() < 6 {
			t.Errorf("Pods by node: %v; at one time %d were ready", on, least())
		}
	})
}

func TestADrainLastsAsLongWhateverTheWallClock(t *testing.T) {
	t.Parallel()
	for _, jump := range []time.Duration{time.Hour, -time.Hour} {
		t.Run(jump.String(), func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				var ahead atomic.Int64
				w.StopLeader()
				w.Configure(func(cfg *leader.Config) {
					cfg.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
				})
				w.StartLeader()
				w.PutBudget("web", 3)
				w.Deploy("web", 3, "web:v1", leadertest.Recreate)
				w.Settle()
				w.Drain("n2", time.Minute, false)
				w.Settle()
				ahead.Store(int64(jump))
				w.EditNode("n2", func(n *corev1.Node) { n.Labels = map[string]string{"some": "change"} })
				w.Sleep(50 * time.Second)
				if got := len(w.Evictions()); got != 1 {
					t.Errorf("the clock has jumped by %s, and after 50 s of a minute %d Pods are marked, want 1", jump, got)
				}
				w.Sleep(20 * time.Second)
				if got := len(w.Evictions()); got != 0 {
					t.Errorf("the clock has jumped by %s, and after the minute %d Pods are marked", jump, got)
				}
			})
		})
	}
}

func TestADrainTakesNoPodTooSoonWhateverTheWallClock(t *testing.T) {
	t.Parallel()
	for _, jump := range []time.Duration{time.Hour, -time.Hour} {
		t.Run(jump.String(), func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				var ahead atomic.Int64
				w.StopLeader()
				w.Configure(func(cfg *leader.Config) {
					cfg.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
				})
				w.StartLeader()
				w.Deploy("web", 12, "web:v1", leadertest.Rolling(1, 3))
				w.Sleep(5 * time.Minute)
				least := w.TrackMinReady("web")
				w.Watch(func(*logv1.Txn) {
					if len(w.Evictions()) > 0 {
						ahead.Store(int64(jump))
					}
				})
				w.Drain("n2", time.Hour, false)
				w.Sleep(20 * time.Second)
				if on := w.PodsByNode()["n2"]; on > 0 || least() < 12 {
					t.Errorf("the clock has jumped by %s: %d Pods are left, and at one time %d were ready, want 0 and 12", jump, on, least())
				}
			})
		})
	}
}
