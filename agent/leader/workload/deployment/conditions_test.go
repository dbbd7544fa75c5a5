package deployment_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// onDisk restricts Pods to nodes with a fast disk.
func onDisk(d *appsv1.Deployment) {
	d.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "fast"}
}

func withCPU(cpu string) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		d.Spec.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu)}
	}
}

// Node problems after a rollout must not count against the revision.
func TestNodeProblemsDoNotFailHealthyRevision(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	fast := func(w *leadertest.World) {
		w.EditNode("n2", func(n *corev1.Node) { n.Labels = map[string]string{"disk": "fast"} })
	}
	for name, tt := range map[string]struct {
		change []func(*appsv1.Deployment)
		before func(*leadertest.World)
		after  func(*leadertest.World)
	}{
		"drain blocked by a budget":             {[]func(*appsv1.Deployment){leadertest.Rolling(0, 1)}, nil, func(w *leadertest.World) { w.PutBudget("web", 3); w.Drain("n2", time.Hour, false) }},
		"drain of Recreate blocked by a budget": {[]func(*appsv1.Deployment){leadertest.Recreate}, nil, func(w *leadertest.World) { w.PutBudget("web", 3); w.Drain("n2", time.Hour, false) }},
		"drain with no other eligible node":     {[]func(*appsv1.Deployment){leadertest.Rolling(1, 0), onDisk}, fast, func(w *leadertest.World) { w.Drain("n2", time.Hour, false) }},
		"node lost with no spare capacity":      {[]func(*appsv1.Deployment){leadertest.Rolling(0, 1), withCPU("3")}, nil, func(w *leadertest.World) { w.PowerOff("n3") }},
		"scale up with all nodes cordoned": {[]func(*appsv1.Deployment){leadertest.Rolling(1, 0)}, nil, func(w *leadertest.World) {
			for _, name := range leadertest.ThreeNodes {
				w.EditNode(name, func(n *corev1.Node) { n.Spec.Unschedulable = true })
			}
			w.EditDeployment("web", leadertest.Replicas(5))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				if tt.before != nil {
					tt.before(w)
				}
				change := append([]func(*appsv1.Deployment){leadertest.ProgressDeadline(60)}, tt.change...)
				w.Deploy("web", 3, "web:v1", change...)
				w.Settle()
				w.Settle()
				w.Deploy("web", 3, "web:v2", change...)
				for range 10 {
					w.Settle()
				}
				wantImages(w, "initially", map[string]int{"web:v2": 3})
				tt.after(w)
				w.Sleep(10 * time.Minute)
				if got := podsByImage(w)["web:v1"]; got > 0 {
					t.Errorf("got %d Pods of the old version, want 0", got)
				}
				if s := revisionOf(w, "web:v2").Status; s.Healthy == nil || s.Failure != nil {
					t.Errorf("revision status = %+v, want healthy and no failure", s)
				}
				if c := w.Progressing("web"); c.Status != corev1.ConditionTrue {
					t.Errorf("progress = %s (%s), want the status True", c.Reason, c.Message)
				}
			})
		})
	}
}

// A drain that starts in the middle of a rollout must not fail the revision. The drain starts when
// all new Pods exist but minReadySeconds has not passed yet.
func TestDrainDoesNotFailRollout(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	for name, change := range map[string]func(*appsv1.Deployment){
		"start first": leadertest.Rolling(1, 0), "stop first": leadertest.Rolling(0, 1), "recreate": leadertest.Recreate,
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.EditNode("n2", func(n *corev1.Node) { n.Labels = map[string]string{"disk": "fast"} })
				steady := func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 10 }
				w.Deploy("web", 2, "web:v1", change, onDisk, leadertest.ProgressDeadline(60), steady)
				w.Sleep(time.Minute)
				w.Deploy("web", 2, "web:v2", change, onDisk, leadertest.ProgressDeadline(60), steady)
				for range 1000 {
					w.Sleep(100 * time.Millisecond)
					if podsByImage(w)["web:v2"] == 2 && podsByImage(w)["web:v1"] == 0 {
						break
					}
				}
				w.Sleep(time.Second)
				w.Drain("n2", time.Hour, false)
				w.Sleep(10 * time.Minute)
				if got := podsByImage(w); got["web:v1"] > 0 || got["web:v2"] < 2 {
					t.Errorf("Pods by image = %v, want no web:v1 and at least 2 of web:v2", got)
				}
				if s := revisionOf(w, "web:v2").Status; s.Healthy == nil || s.Failure != nil {
					t.Errorf("revision status = %+v, want healthy and no failure", s)
				}
			})
		})
	}
}

func TestBlockedRolloutResumes(t *testing.T) {
	t.Parallel()
	t.Run("when the budget allows", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			w.PutBudget("web", 3)
			w.Deploy("web", 3, "web:v1", leadertest.Rolling(0, 1), leadertest.ProgressDeadline(60))
			w.Settle()
			w.Deploy("web", 3, "web:v2", leadertest.Rolling(0, 1), leadertest.ProgressDeadline(60))
			w.Sleep(10 * time.Minute)
			wantImages(w, "held", map[string]int{"web:v1": 3})
			w.WantProgress("held", "RevisionUpdated", "blocked by disruption budget web")
			before := len(w.Transactions())
			w.Sleep(10 * time.Minute)
			if n := len(w.Transactions()) - before; n > 30 {
				t.Errorf("got %d transactions in ten idle minutes, want at most 30", n)
			}
			w.Delete(state.Key{Kind: object.KindPodDisruptionBudget, Namespace: "default", Name: "web"})
			w.Sleep(10 * time.Second)
			wantImages(w, "at the end", map[string]int{"web:v2": 3})
			w.WantProgress("at the end", object.ReasonComplete)
		})
	})
	t.Run("when capacity is added", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0), withCPU("3"), leadertest.ProgressDeadline(60))
			w.Settle()
			w.Deploy("web", 3, "web:v2", leadertest.Rolling(1, 0), withCPU("3"), leadertest.ProgressDeadline(60))
			w.Sleep(10 * time.Minute)
			w.WantProgress("full", "RevisionUpdated", "insufficient cpu")
			w.Join("n4")
			w.Sleep(10 * time.Second)
			wantImages(w, "at the end", map[string]int{"web:v2": 3})
		})
	})
	t.Run("when a leader is elected again", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0), leadertest.ProgressDeadline(60))
			w.Settle()
			w.Deploy("web", 3, "web:v2", leadertest.Rolling(1, 0), leadertest.ProgressDeadline(60))
			w.Sleep(50 * time.Millisecond) // the first new Pod is starting
			w.StopLeader()
			for _, name := range leadertest.ThreeNodes {
				w.CrashAgent(name)
			}
			w.Sleep(time.Hour)
			w.StartLeader()
			for _, name := range leadertest.ThreeNodes {
				w.Restore(name)
			}
			w.Sleep(time.Minute)
			wantImages(w, "at the end", map[string]int{"web:v2": 3})
		})
	})
	t.Run("not if the requests exceed any node", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0), leadertest.ProgressDeadline(60))
			w.Settle()
			w.Deploy("web", 3, "web:v2", leadertest.Rolling(1, 0), withCPU("30"), leadertest.ProgressDeadline(60))
			w.Sleep(2 * time.Minute)
			wantImages(w, "at the end", map[string]int{"web:v1": 3})
			w.WantProgress("at the end", object.ReasonRolledBack, "insufficient cpu")
		})
	})
}

// The progress deadline must not depend on the wall clock. The leader's wall clock may jump during
// a rollout, and a new leader's clock may differ.
func TestProgressDeadlineIgnoresWallClock(t *testing.T) {
	t.Parallel()
	for _, jump := range []time.Duration{time.Hour, -time.Hour} {
		for _, newLeader := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s, new leader: %t", jump, newLeader), func(t *testing.T) {
				leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
					var ahead atomic.Int64
					w.StopLeader()
					w.Configure(func(cfg *leader.Config) {
						cfg.Now = func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }
					})
					w.StartLeader()
					slow := func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 20 }
					jumpClock := func() {
						w.Sleep(10 * time.Second)
						ahead.Add(int64(jump))
						if newLeader {
							w.StopLeader()
							w.StartLeader()
						}
						p := w.Pods()[0]
						p.Status.Message = "status changed"
						w.Put(p)
					}
					w.Deploy("web", 3, "web:v1", leadertest.Rolling(1, 0), slow, leadertest.ProgressDeadline(60))
					w.Sleep(time.Minute)
					w.Deploy("web", 3, "web:v2", leadertest.Rolling(1, 0), slow, leadertest.ProgressDeadline(60))
					jumpClock()
					w.Sleep(2 * time.Minute)
					wantImages(w, "good version", map[string]int{"web:v2": 3})
					w.WantProgress("good version", object.ReasonComplete)
					w.Deploy("web", 3, "web:bad", leadertest.Rolling(1, 0), slow, leadertest.ProgressDeadline(60))
					jumpClock()
					w.Sleep(2*time.Minute + 10*time.Second)
					wantImages(w, "bad version", map[string]int{"web:v2": 3})
					w.WantProgress("bad version", object.ReasonRolledBack)
				})
			})
		}
	}
}
