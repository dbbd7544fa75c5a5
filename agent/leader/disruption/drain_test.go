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

func budgetStatus(w *leadertest.World, name string) policyv1.PodDisruptionBudgetStatus {
	w.T.Helper()
	row, ok := w.Store.Get(state.Key{Kind: object.KindPodDisruptionBudget, Namespace: "default", Name: name})
	if !ok {
		w.T.Fatalf("budget %s not found", name)
	}
	return leadertest.Decode[policyv1.PodDisruptionBudget](w, row).Status
}

func TestDrainKeepsAllReplicasReady(t *testing.T) {
	t.Parallel()
	for name, spec := range map[string]func(*appsv1.Deployment){
		"maxSurge 1, maxUnavailable 0": leadertest.Rolling(1, 0), "maxSurge 1, maxUnavailable 1": leadertest.Rolling(1, 1), "maxSurge 4, maxUnavailable 2": leadertest.Rolling(4, 2),
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.Deploy("web", 12, "web:v1", spec)
				w.Settle()
				minReady := w.TrackMinReady("web")
				w.Drain("n2", time.Minute, false)
				for range 5 {
					w.Settle()
				}
				if byNode := w.PodsByNode(); byNode["n2"] != 0 {
					t.Errorf("Pods by node: %v, want none on the drained nodes", byNode)
				}
				w.WantComplete("web", 12)
				if minReady() < 12 {
					t.Errorf("ready Pods dropped to %d, want 12", minReady())
				}
				if m := w.Evictions(); len(m) > 0 {
					t.Errorf("Pods on other nodes are marked: %v", m)
				}
			})
		})
	}
}

func TestPodsStayAfterDrainDeadline(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0), func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "fast"}
		})
		w.EditNode("n2", func(n *corev1.Node) { n.Labels = map[string]string{"disk": "fast"} })
		w.Settle()
		minReady := w.TrackMinReady("web")
		w.Drain("n2", 10*time.Second, false)
		w.Settle()
		if got := len(w.Evictions()); got != 3 {
			t.Fatalf("%d Pods are marked, want 3", got)
		}
		time.Sleep(30 * time.Second)
		w.Settle()
		if got := w.Evictions(); len(got) != 0 {
			t.Errorf("Pods are still marked after the deadline: %v", got)
		}
		w.WantComplete("web", 3)
		row, _ := w.Store.Get(state.Key{Kind: object.KindNode, Name: "n2"})
		if n := leadertest.Decode[corev1.Node](w, row); !n.Spec.Unschedulable || n.Annotations[object.AnnotationDrain] != "" {
			t.Errorf("got cordoned %t and annotations %v, want a cordoned node without a drain request", n.Spec.Unschedulable, n.Annotations)
		}
		if minReady() != 3 || w.PodsByNode()["n2"] != 3 {
			t.Errorf("minimum ready Pods %d, Pods by node %v; want 3, all on n2", minReady(), w.PodsByNode())
		}
	})
}

func TestUncordonCancelsDrain(t *testing.T) {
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
			t.Errorf("Pods are still marked for eviction after the uncordon: %v", got)
		}
		w.WantComplete("web", 1)
		w.EditNode("n2", func(n *corev1.Node) { n.Spec.Unschedulable = true })
		w.Settle()
		if got := w.Evictions(); len(got) != 0 {
			t.Errorf("cordoning resumed the drain: %v", got)
		}
	})
}

func TestBudgetBlocksDrainWithoutSurge(t *testing.T) {
	t.Parallel()
	recreate := func(d *appsv1.Deployment) {
		d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
	}
	for name, tt := range map[string]struct {
		minAvailable, wantLeft int
		strategy               func(*appsv1.Deployment)
	}{
		"Recreate, no disruption allowed":  {3, 1, recreate},
		"Recreate, one disruption allowed": {2, 0, recreate},
		"no surge, no disruption allowed":  {3, 1, leadertest.Rolling(0, 1)},
		"no surge, one disruption allowed": {2, 0, leadertest.Rolling(0, 1)},
		"minAvailable exceeds replicas":    {5, 1, recreate},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.PutBudget("web", tt.minAvailable)
				w.Deploy("web", 3, "web:v1", tt.strategy)
				w.Settle()
				minReady := w.TrackMinReady("web")
				w.Drain("n2", time.Hour, false)
				for range 4 {
					w.Settle()
				}
				if got := w.PodsByNode()["n2"]; got != tt.wantLeft {
					t.Errorf("%d Pods are on the node, want %d", got, tt.wantLeft)
				}
				if minReady() < min(3, tt.minAvailable) {
					t.Errorf("ready Pods dropped to %d, want %d", minReady(), tt.minAvailable)
				}
				for _, block := range w.Evictions() {
					if block.Reason != core.BlockedPermanently {
						t.Errorf("got eviction block %+v, want a permanent block", block)
					}
				}
			})
		})
	}
}

func TestBudgetLimitsRolloutButNotScaleDown(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutBudget("web", 4)
		w.Deploy("web", 4, "web:v1", leadertest.Rolling(1, 4))
		w.Settle()
		if s := budgetStatus(w, "web"); s.ExpectedPods != 4 || s.CurrentHealthy != 4 || s.DesiredHealthy != 4 || s.DisruptionsAllowed != 0 {
			t.Errorf("got budget status %+v, want 4 expected, healthy and desired Pods and no disruptions allowed", s)
		}
		minReady := w.TrackMinReady("web")
		w.Deploy("web", 4, "web:v2", leadertest.Rolling(1, 4))
		for range 6 {
			w.Settle()
		}
		w.WantComplete("web", 4)
		if minReady() != 4 {
			t.Errorf("ready Pods dropped to %d, want 4", minReady())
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

func TestDrainKeepsUnschedulablePods(t *testing.T) {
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
			t.Errorf("got eviction blocks %q, want one for lack of room", got)
		}
		w.EditNode("n3", func(n *corev1.Node) { n.Labels = map[string]string{"disk": "fast"} })
		w.Settle()
		w.Settle()
		w.WantComplete("db", 1)
		if byNode := w.PodsByNode(); byNode["n3"] != 1 {
			t.Errorf("Pods by node: %v, want 1 on n3", byNode)
		}
	})
}

func TestConcurrentDrainsShareBudget(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3", "n4"}, func(w *leadertest.World) {
		w.PutBudget("web", 3)
		w.Deploy("web", 4, "web:v1", leadertest.Rolling(0, 4))
		w.Settle()
		minReady := w.TrackMinReady("web")
		w.Drain("n2", time.Hour, false)
		w.Drain("n3", time.Hour, false)
		for range 4 {
			w.Settle()
		}
		if byNode := w.PodsByNode(); byNode["n2"]+byNode["n3"] != 0 {
			t.Errorf("Pods by node: %v, want none on the drained nodes", byNode)
		}
		w.WantComplete("web", 4)
		if minReady() < 3 {
			t.Errorf("ready Pods dropped to %d, want 3", minReady())
		}
	})
}

func TestUnownedPodEvictionNeedsForceAndBudget(t *testing.T) {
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
		if byNode := w.PodsByNode()["n2"]; byNode != 2 {
			t.Fatalf("%d Pods are left, want 2", byNode)
		}
		w.Drain("n2", time.Hour, true)
		for range 3 {
			w.Settle()
		}
		if byNode := w.PodsByNode()["n2"]; byNode != 1 {
			t.Errorf("%d Pods are left, want the 1 that the budget requires", byNode)
		}
	})
}

func TestDrainSurvivesLeaderChange(t *testing.T) {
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
				minReady := w.TrackMinReady("web")
				w.Drain("n2", time.Minute, false)
				time.Sleep(time.Duration(after) * 47 * time.Millisecond)
				w.StopLeader()
				time.Sleep(time.Second)
				w.StartLeader()
				for range 6 {
					w.Settle()
				}
				if byNode := w.PodsByNode(); byNode["n2"] != 0 {
					t.Errorf("Pods by node: %v, want none on the drained nodes", byNode)
				}
				w.WantComplete("web", 6)
				w.WantComplete("db", 1)
				if minReady() < 6 {
					t.Errorf("ready Pods dropped to %d, want 6", minReady())
				}
			})
		})
	}
}

func TestDrainEvictsPausedDeployment(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1", leadertest.Rolling(1, 0))
		w.Settle()
		w.Deploy("web", 6, "web:v1", leadertest.Rolling(1, 0), func(d *appsv1.Deployment) { d.Spec.Paused = true })
		w.Settle()
		minReady := w.TrackMinReady("web")
		w.Drain("n2", time.Minute, false)
		for range 4 {
			w.Settle()
		}
		w.WantComplete("web", 6)
		if byNode := w.PodsByNode(); byNode["n2"] != 0 || minReady() < 6 {
			t.Errorf("Pods by node: %v; minimum ready Pods: %d; want none on n2 and all replicas ready throughout", byNode, minReady())
		}
	})
}

func TestDrainDeadlineIgnoresClockJumps(t *testing.T) {
	t.Parallel()
	for _, jump := range []time.Duration{time.Hour, -time.Hour} {
		t.Run(jump.String(), func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				var skew atomic.Int64
				w.StopLeader()
				w.Configure(func(cfg *leader.Config) {
					cfg.Now = func() time.Time { return time.Now().Add(time.Duration(skew.Load())) }
				})
				w.StartLeader()
				w.PutBudget("web", 3)
				w.Deploy("web", 3, "web:v1", leadertest.Recreate)
				w.Settle()
				w.Drain("n2", time.Minute, false)
				w.Settle()
				skew.Store(int64(jump))
				w.EditNode("n2", func(n *corev1.Node) { n.Labels = map[string]string{"some": "change"} })
				w.Sleep(50 * time.Second)
				if got := len(w.Evictions()); got != 1 {
					t.Errorf("clock jump of %s: %d Pods are marked 50s into a 1m drain, want 1", jump, got)
				}
				w.Sleep(20 * time.Second)
				if got := len(w.Evictions()); got != 0 {
					t.Errorf("clock jump of %s: %d Pods are marked after the deadline, want 0", jump, got)
				}
			})
		})
	}
}

func TestDrainKeepsPodsReadyAcrossClockJumps(t *testing.T) {
	t.Parallel()
	for _, jump := range []time.Duration{time.Hour, -time.Hour} {
		t.Run(jump.String(), func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				var skew atomic.Int64
				w.StopLeader()
				w.Configure(func(cfg *leader.Config) {
					cfg.Now = func() time.Time { return time.Now().Add(time.Duration(skew.Load())) }
				})
				w.StartLeader()
				w.Deploy("web", 12, "web:v1", leadertest.Rolling(1, 3))
				w.Sleep(5 * time.Minute)
				minReady := w.TrackMinReady("web")
				w.Watch(func(*logv1.Txn) {
					if len(w.Evictions()) > 0 {
						skew.Store(int64(jump))
					}
				})
				w.Drain("n2", time.Hour, false)
				w.Sleep(20 * time.Second)
				if byNode := w.PodsByNode()["n2"]; byNode > 0 || minReady() < 12 {
					t.Errorf("clock jump of %s: got %d Pods left and a minimum of %d ready, want 0 and 12", jump, byNode, minReady())
				}
			})
		})
	}
}
