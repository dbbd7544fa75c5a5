package rebalance_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/rebalance"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// crowd runs test in a cluster whose nodes n2 and n3 joined after create.
func crowd(t *testing.T, create, test func(*leadertest.World)) {
	t.Helper()
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		create(w)
		w.Advance(10 * time.Second)
		w.Join("n2")
		w.Join("n3")
		w.Advance(10 * time.Second)
		test(w)
	})
}

// run rebalances, and returns the reports by state.
func run(w *leadertest.World, req rebalance.Request) map[string][]*skeinv1.RebalanceResponse {
	w.T.Helper()
	got := map[string][]*skeinv1.RebalanceResponse{}
	err := w.Leader().Rebalance(w.Ctx, req, func(m *skeinv1.RebalanceResponse) error {
		got[m.GetState()] = append(got[m.GetState()], m)
		return nil
	})
	if err != nil {
		w.T.Fatal(err)
	}
	return got
}

func wantSpread(w *leadertest.World, app string, want map[string]int) {
	w.T.Helper()
	if diff := cmp.Diff(want, w.AppPodsByNode(app)); diff != "" {
		w.T.Errorf("Pods of %s (-want +got):\n%s", app, diff)
	}
}

func TestSpreadsWithFewestMovesAndNoLossOfReplicas(t *testing.T) {
	crowd(t, func(w *leadertest.World) {
		w.Deploy("web", 6, "web:v1", leadertest.Rolling(1, 3))
		w.PutBudget("web", 6)
		w.PutReplicaSet("api", 3, "api:v1")
	}, func(w *leadertest.World) {
		before := len(w.Transactions())
		if got := run(w, rebalance.Request{DryRun: true}); len(got[rebalance.Planned]) != 6 || len(w.Transactions()) != before {
			t.Errorf("a dry run reported %v and made %d transactions, want 6 moves and none", got, len(w.Transactions())-before)
		}
		web, api := w.TrackMinReady("web"), w.TrackMinReady("api")
		if got := run(w, rebalance.Request{}); len(got[rebalance.Moved]) != 6 || len(got[rebalance.Started]) != 6 || len(got) != 2 {
			t.Errorf("got %v, want 6 moves", got)
		}
		if web() < 6 || api() < 3 {
			t.Errorf("only %d and %d Pods were ready at one point, want 6 and 3", web(), api())
		}
		wantSpread(w, "web", map[string]int{"n1": 2, "n2": 2, "n3": 2})
		wantSpread(w, "api", map[string]int{"n1": 1, "n2": 1, "n3": 1})
		if got := run(w, rebalance.Request{}); len(got) > 0 {
			t.Errorf("a second run reported %v", got)
		}
	})
}

// composeService gives a Deployment the default strategy of a Compose service.
func composeService(d *appsv1.Deployment) {
	leadertest.Rolling(0, 1)(d)
	d.Spec.Template.Annotations = map[string]string{object.AnnotationImageDigests: "{}"}
}

func TestComposeServiceStartsFirstIfItHasSeveralReplicas(t *testing.T) {
	crowd(t, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:v1", composeService)
		w.Deploy("single", 1, "app:v1", composeService)
	}, func(w *leadertest.World) {
		w.EnforceBounds(5, 4)
		if got := run(w, rebalance.Request{}); len(got[rebalance.Moved]) != 2 {
			t.Errorf("got %v, want 2 moves", got)
		}
		wantSpread(w, "web", map[string]int{"n1": 1, "n2": 1, "n3": 1})
		wantSpread(w, "single", map[string]int{"n1": 1})

		w.Watch(nil)
		w.EnforceBounds(4, 3) // a drain still stops first
		w.Drain("n3", time.Minute, false)
		w.Advance(10 * time.Second)
		w.WantComplete("web", 3)
	})
}

func TestFillsEmptyNodesWhateverTheirLoad(t *testing.T) {
	crowd(t, func(w *leadertest.World) {
		for i := range 6 {
			w.Deploy(fmt.Sprint("app", i), 1, "app:v1")
		}
	}, func(w *leadertest.World) {
		w.StopLeader()
		w.Configure(func(c *leader.Config) {
			c.Load = func(node string) (float64, bool) { return map[string]float64{"n3": 1}[node], true }
		})
		w.StartLeader()
		w.Settle()
		if got := run(w, rebalance.Request{}); len(got[rebalance.Moved]) != 4 {
			t.Errorf("got %v, want 4 moves", got)
		}
		if diff := cmp.Diff(map[string]int{"n1": 2, "n2": 2, "n3": 2}, w.PodsByNode()); diff != "" {
			t.Errorf("Pods (-want +got):\n%s", diff)
		}
	})
}

func TestSelection(t *testing.T) {
	crowd(t, func(w *leadertest.World) {
		w.Deploy("web", 2, "web:v1")
		w.Deploy("api", 2, "api:v1")
	}, func(w *leadertest.World) {
		for _, req := range []rebalance.Request{{Namespace: "other"}, {Allowed: func(state.Key) bool { return false }}} {
			if got := run(w, req); len(got) > 0 {
				t.Errorf("Rebalance(%+v) reported %v, want nothing", req, got)
			}
		}
		run(w, rebalance.Request{Workloads: []state.Key{leadertest.DeploymentKey("web")}})
		wantSpread(w, "api", map[string]int{"n1": 2})
		if len(w.AppPodsByNode("web")) != 2 {
			t.Errorf("web is on %v, want two nodes", w.AppPodsByNode("web"))
		}
	})
}

func podSpec(change func(*corev1.PodSpec)) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) { change(&d.Spec.Template.Spec) }
}

func near(app string) func(*appsv1.Deployment) {
	return podSpec(func(s *corev1.PodSpec) {
		s.Affinity = &corev1.Affinity{PodAffinity: &corev1.PodAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{{
			TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": app}},
		}}}}
	})
}

func TestLeavesPodsAndSaysWhy(t *testing.T) {
	t.Parallel()
	web := func(change ...func(*appsv1.Deployment)) func(*leadertest.World) {
		return func(w *leadertest.World) { w.Deploy("web", 2, "web:v1", change...) }
	}
	for want, create := range map[string]func(*leadertest.World){
		"its strategy stops": web(leadertest.Recreate),
		"stops a Pod before": web(leadertest.Rolling(0, 1)),
		"before it starts the replacement": func(w *leadertest.World) {
			w.Deploy("api", 1, "web:v1", composeService)
			w.Deploy("web", 1, "web:v1", composeService)
		},
		"a fixed name": func(w *leadertest.World) { w.PutStatefulSet("web", 2, "web:v1") },
		"its data on n1": func(w *leadertest.World) {
			w.PutClaim("data", corev1.ReadWriteOnce)
			web(leadertest.MountClaims("data"))(w)
		},
		"the host path /srv": web(podSpec(func(s *corev1.PodSpec) {
			s.Volumes = []corev1.Volume{{Name: "srv", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv"}}}}
			s.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "srv", MountPath: "/srv"}}
		})),
		"a rollout is in progress": func(w *leadertest.World) {
			web()(w)
			w.Settle()
			w.Deploy("web", 2, "web:bad")
		},
		"affinity or a taint favors n1": web(podSpec(func(s *corev1.PodSpec) {
			s.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{PreferredDuringSchedulingIgnoredDuringExecution: []corev1.PreferredSchedulingTerm{{
				Weight: 1, Preference: corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{"n1"}}}},
			}}}}
		})),
		"has an affinity to it": func(w *leadertest.World) {
			w.Deploy("web", 1, "web:v1")
			w.Deploy("sidekick", 1, "app:v1", near("web"))
		},
	} {
		t.Run(want, func(t *testing.T) {
			crowd(t, create, func(w *leadertest.World) {
				before := w.PodUIDs()
				got := run(w, rebalance.Request{})
				skips := got[rebalance.Skipped]
				if len(got) != 1 || len(skips) == 0 || !strings.Contains(skips[len(skips)-1].GetReason(), want) {
					w.T.Errorf("got %v, want web to be skipped because of %q", got, want)
				}

				w.Settle()
				if !cmp.Equal(before, w.PodUIDs()) {
					w.T.Error("a Pod was replaced")
				}
			})
		})
	}
}

// wantUntouched checks that the Pods are the given ones, and that none is marked for eviction.
func wantUntouched(w *leadertest.World, before map[types.UID]bool) {
	w.T.Helper()
	w.Settle()
	if diff := cmp.Diff(before, w.PodUIDs()); diff != "" || len(w.Evictions()) > 0 {
		w.T.Errorf("%d Pods are being evicted; Pods (-before +after):\n%s", len(w.Evictions()), diff)
	}
}

func TestReplacementThatNeverStartsIsRemoved(t *testing.T) {
	crowd(t, func(w *leadertest.World) { w.Deploy("web", 3, "web:v1") }, func(w *leadertest.World) {
		w.Freeze("n2")
		before := w.PodUIDs()
		got := run(w, rebalance.Request{Timeout: time.Minute})
		if failed := got[rebalance.Failed]; len(failed) != 1 || !strings.Contains(failed[0].GetReason(), "not available after 1m") || len(got[rebalance.Started]) != 1 {
			t.Errorf("got %v, want one move that timed out", got)
		}
		w.StartAgent("n2")
		wantUntouched(w, before)
	})
}

func TestCrashingReplacementCausesNoRollback(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		w.Deploy("web", 2, "web:v1")
		w.Sleep(58 * time.Minute)
		w.Deploy("web", 2, "web:fails-late") // its new Pods crash after the first hour, while the revision is on trial
		w.Sleep(time.Minute)
		w.Join("n2")
		w.Sleep(time.Minute)
		before := w.PodUIDs()
		if failed := run(w, rebalance.Request{})[rebalance.Failed]; len(failed) != 1 || !strings.Contains(failed[0].GetReason(), "its replacement failed") {
			t.Errorf("got the failures %v, want a replacement that failed", failed)
		}
		wantUntouched(w, before)
		w.WantProgress("after the failed move", object.ReasonComplete)
	})
}

func TestInterruptionCancelsMove(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]error{"caller": context.Canceled, "leader": consensus.ErrNotLeader} {
		t.Run(name, func(t *testing.T) {
			crowd(t, func(w *leadertest.World) { w.Deploy("web", 2, "web:v1") }, func(w *leadertest.World) {
				w.Freeze("n2")
				before := w.PodUIDs()
				done := make(chan error)
				ctx, cancel := context.WithCancel(w.Ctx)
				defer cancel()
				go func() { done <- w.Leader().Rebalance(ctx, rebalance.Request{}, nil) }()
				w.Settle()
				if len(w.Evictions()) != 1 {
					w.T.Errorf("%d Pods are being evicted, want 1", len(w.Evictions()))
				}
				if name == "caller" {
					cancel()
				} else {
					w.StopLeader()
					w.StartLeader()
				}
				if err := <-done; !errors.Is(err, want) {
					w.T.Errorf("Rebalance() = %v, want %v", err, want)
				}
				w.Settle()
				w.StartAgent("n2")
				wantUntouched(w, before)
			})
		})
	}
}

func TestNewLeaderContinuesAfterCancelingMoves(t *testing.T) {
	crowd(t, func(w *leadertest.World) { w.Deploy("web", 2, "web:v1", leadertest.NoProbe) }, func(w *leadertest.World) {
		go w.Leader().Rebalance(w.Ctx, rebalance.Request{}, nil)
		w.Sleep(50 * time.Millisecond)
		w.StopLeader()
		w.SetCommitLatency(10 * time.Millisecond) // the old mark is still there when the next call starts
		w.StartLeader()
		w.Sleep(time.Millisecond)
		if got := run(w, rebalance.Request{}); len(got[rebalance.Skipped]) > 0 {
			t.Errorf("got %v, want no workload to be skipped", got)
		}

		w.Settle()
		if len(w.AppPodsByNode("web")) != 2 {
			t.Errorf("web is on %v, want two nodes", w.AppPodsByNode("web"))
		}
	})
}

func TestConverges(t *testing.T) {
	t.Parallel()
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
				random := rand.New(rand.NewPCG(seed, 0))
				for i := range 6 {
					w.Deploy(fmt.Sprint("app", i), 1+random.Int32N(4), "app:v1", leadertest.Requests(fmt.Sprint(100*random.IntN(4), "m"), "1Mi"))
				}
				w.Settle()
				for i := range 1 + random.IntN(3) {
					w.Join(fmt.Sprint("new", i), func(n *corev1.Node) {
						n.Labels[object.LabelZone] = []string{"", "b"}[random.IntN(2)]
						n.Status.Allocatable[corev1.ResourceCPU] = *leadertest.PodCount(1 + random.Int64N(4))
					})
				}
				w.Settle()
				planned := run(w, rebalance.Request{DryRun: true})[rebalance.Planned]
				if got := run(w, rebalance.Request{}); len(planned) == 0 || len(got[rebalance.Moved]) < len(planned) || len(got[rebalance.Failed]) > 0 {
					w.T.Errorf("got %v, want the %d planned moves", got, len(planned))
				}

				w.Settle()
				if len(run(w, rebalance.Request{})[rebalance.Started]) > 0 {
					w.T.Error("a second run moved Pods")
				}
			})
		})
	}
}

func TestNotes(t *testing.T) {
	crowd(t, func(w *leadertest.World) {
		w.Deploy("web", 2, "web:v1")
		w.PutStatefulSet("queue", 2, "queue:v1")
		w.Deploy("single", 1, "app:v1")
		w.Deploy("pinned", 2, "app:v1", podSpec(func(s *corev1.PodSpec) { s.NodeSelector = map[string]string{corev1.LabelHostname: "n1"} }))
	}, func(w *leadertest.World) {
		queue := `statefulset default/queue: all replicas are on n1; to restart one on another node, run "skein delete pod queue-1 -n default"`
		web := `deployment default/web: all replicas are on n1; to spread them, run "skein rebalance deployment/web -n default"`
		got := strings.Replace(strings.Join(w.Leader().SpreadNotes(), "\n"), "queue-0", "queue-1", 1)
		if diff := cmp.Diff(queue+"\n"+web, got); diff != "" {
			t.Errorf("notes (-want +got):\n%s", diff)
		}
		run(w, rebalance.Request{})
		if got := w.Leader().SpreadNotes(); len(got) != 1 {
			t.Errorf("after a rebalance: got %q, want only the StatefulSet", got)
		}
	})
}
