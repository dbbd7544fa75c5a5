package deployment_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// putQuota limits the number of Pods in the default namespace.
func putQuota(w *leadertest.World, pods string) {
	w.T.Helper()
	q := &corev1.ResourceQuota{Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourcePods: resource.MustParse(pods)}}}
	q.Name = "team"
	q.Namespace = "default"
	q.UID = "uid-of-team"
	w.Put(q)
}

// withinQuota fails the test if more than limit Pods are scheduled. Terminating and evicted Pods do
// not count.
func withinQuota(w *leadertest.World, limit int) {
	w.Watch(func(*logv1.Txn) {
		placed := 0
		for _, row := range w.Store.List(object.KindPod, "default", "") {
			p := leadertest.Decode[corev1.Pod](w, row)
			evicted := false
			for _, c := range p.Status.Conditions {
				evicted = evicted || c.Type == corev1.DisruptionTarget && c.Status == corev1.ConditionTrue
			}
			if p.Spec.NodeName != "" && p.DeletionTimestamp == nil && !evicted {
				placed++
			}
		}
		if placed > limit {
			w.T.Errorf("%d Pods are scheduled, but the quota allows %d", placed, limit)
		}
	})
}

func unavailable(limit string) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		leadertest.Rolling(1, 0)(d)
		d.Spec.Strategy.RollingUpdate.MaxUnavailable = new(intstr.Parse(limit))
	}
}

// stoppingFirst lists the strategies under which a Deployment with two or three replicas stops an
// old Pod first when the quota is full.
var stoppingFirst = map[string]func(*appsv1.Deployment){
	"default": func(*appsv1.Deployment) {}, "10%": unavailable("10%"), "one unavailable": leadertest.Rolling(1, 1), "no surge": leadertest.Rolling(0, 1),
}

func TestRolloutCompletesUnderFullQuota(t *testing.T) {
	t.Parallel()
	for name, strategy := range stoppingFirst {
		for _, n := range []int{1, 2, 3} {
			if n == 1 && (name == "default" || name == "10%") {
				continue // the only Pod is never stopped first
			}
			t.Run(fmt.Sprint(name, " of ", n), func(t *testing.T) {
				leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
					putQuota(w, fmt.Sprint(n))
					w.Deploy("web", int32(n), "web:v1", strategy)
					w.Settle()
					w.WantComplete("web", int32(n))
					withinQuota(w, n)
					w.EnforceBounds(n+1, n-1)
					w.Deploy("web", int32(n), "web:v2", strategy)
					w.Advance(20 * time.Second)
					w.WantComplete("web", int32(n))
					w.WantOnlyImage("web:v2")
				})
			})
		}
	}
}

func TestFullQuotaKeepsOnlyPod(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"default", "10%"} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				putQuota(w, "1")
				w.Deploy("web", 1, "web:v1", stoppingFirst[name])
				w.Settle()
				w.EnforceBounds(2, 1)
				w.Deploy("web", 1, "web:v2", stoppingFirst[name])
				w.Advance(20 * time.Second)
				wantImages(w, "under a full quota", map[string]int{"web:v1": 1, "web:v2": 1})
				w.WantProgress("under a full quota", deployment.ReasonProgress, `quota "team"`, "maxUnavailable: 1")
				putQuota(w, "2")
				w.Advance(20 * time.Second)
				w.WantComplete("web", 1)
				w.WantOnlyImage("web:v2")
			})
		})
	}
}

func TestRolloutReportsStopFirstForQuota(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		slow := func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 10 }
		putQuota(w, "3")
		w.Deploy("web", 3, "web:v1", slow)
		w.Advance(time.Minute)
		w.Deploy("web", 3, "web:v2", slow)
		for _, when := range []string{"with one new Pod", "with two new Pods"} {
			w.Advance(5 * time.Second)
			w.WantProgress(when, deployment.ReasonProgress, "old Pods are stopped first, one at a time", `quota "team"`)
			if text := w.Progressing("web").Message; strings.Contains(text, "maxUnavailable") {
				t.Errorf("%s: progressing rollout suggests changing the strategy: %s", when, text)
			}
			time.Sleep(3 * time.Second)
		}
	})
}

// An old Pod that stops first passes its share of the quota to a new Pod of the same Deployment.
// During a rollback, the bad Pod passes its share to its replacement.
func TestRolloutKeepsItsQuota(t *testing.T) {
	leadertest.SkipIfShort(t)
	t.Parallel()
	for name, strategy := range stoppingFirst {
		for image, want := range map[string]string{"web:v2": "web:v2", "web:crash": "web:v1"} {
			t.Run(name+" to "+image, func(t *testing.T) {
				leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
					putQuota(w, "4")
					w.Deploy("web", 3, "web:v1", strategy, leadertest.ProgressDeadline(60))
					w.Settle()
					w.Deploy("other", 4, "other:v1") // three of them are pending
					w.Settle()
					withinQuota(w, 4)
					w.Deploy("web", 3, image, strategy, leadertest.ProgressDeadline(60))
					w.Advance(2 * time.Minute)
					wantImages(w, "at the end", map[string]int{want: 3, "other:v1": 4})
					if web, other := w.Deployment("web").Status.AvailableReplicas, w.Deployment("other").Status.AvailableReplicas; web != 3 || other != 1 {
						t.Errorf("available Pods: web %d, other %d; want 3 and 1", web, other)
					}
				})
			})
		}
	}
}

func TestFullQuotaHonorsZeroMaxUnavailable(t *testing.T) {
	t.Parallel()
	for _, zero := range []string{"0", "0%"} {
		t.Run(zero, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				putQuota(w, "2")
				w.Deploy("web", 2, "web:v1", unavailable(zero))
				w.Settle()
				w.EnforceBounds(3, 2)
				w.Deploy("web", 2, "web:v2", unavailable(zero))
				w.Advance(10 * time.Second)
				wantImages(w, "under a full quota", map[string]int{"web:v1": 2, "web:v2": 1})
				w.WantProgress("under a full quota", deployment.ReasonProgress, `quota "team"`, "maxUnavailable: 1")
				putQuota(w, "3")
				w.Settle()
				w.Settle()
				w.WantComplete("web", 2)
				w.WantOnlyImage("web:v2")
			})
		})
	}
}

func TestNoStopFirstIfReplacementCannotRun(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		quota  string
		change func(*appsv1.Deployment)
	}{
		"quota is exceeded": {"2", func(*appsv1.Deployment) {}},
		"new Pod fits on no node": {"3", func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "none"}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.Deploy("web", 3, "web:v1")
				w.Settle()
				putQuota(w, tt.quota)
				w.EnforceBounds(4, 3)
				w.Deploy("web", 3, "web:v2", tt.change)
				w.Advance(20 * time.Second)
				wantImages(w, "under the quota", map[string]int{"web:v1": 3, "web:v2": 1})
				w.WantProgress("under the quota", deployment.ReasonProgress, `quota "team"`)
			})
		})
	}
}

func TestNoStopFirstIfFreedQuotaIsTooSmall(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		q := &corev1.ResourceQuota{Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourceRequestsCPU: resource.MustParse("300m")}}}
		q.Name = "team"
		q.Namespace = "default"
		q.UID = "uid-of-team"
		w.Put(q)
		w.Deploy("web", 3, "web:v1", leadertest.Requests("100m", "1Mi"))
		w.Settle()
		w.Deploy("web", 3, "web:v2", leadertest.Requests("150m", "1Mi"))
		w.Advance(20 * time.Second)
		wantImages(w, "with larger Pods", map[string]int{"web:v1": 3, "web:v2": 1})
		w.WantProgress("with larger Pods", deployment.ReasonProgress, "3 of 3 available", `quota "team"`)
		w.Deploy("web", 3, "web:v3", leadertest.Requests("100m", "1Mi"))
		w.Advance(20 * time.Second)
		wantImages(w, "with Pods of the original size", map[string]int{"web:v3": 3})
		w.WantComplete("web", 3)
	})
}

func TestPodsOverQuotaWait(t *testing.T) {
	t.Parallel()
	t.Run("quota is reported", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			putQuota(w, "2")
			withinQuota(w, 2)
			w.Deploy("web", 4, "web:v1")
			w.Settle()
			if got, want := w.UnschedulableMessage(), `quota "team" in namespace default is used up: 2 of 2 Pods`; got != want {
				t.Errorf("unschedulable message = %q, want %q", got, want)
			}
			if text := w.Progressing("web").Message; !strings.Contains(text, `quota "team"`) {
				t.Errorf("progress message %q does not mention the quota", text)
			}
		})
	})
	t.Run("quota is raised", func(t *testing.T) {
		leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
			putQuota(w, "2")
			w.Deploy("web", 4, "web:v1")
			w.Settle()
			putQuota(w, "4")
			w.Settle()
			w.WantComplete("web", 4)
		})
	})
}

func TestDrainFreesNoQuota(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		putQuota(w, "3")
		w.Deploy("web", 4, "web:v1") // one is pending
		w.Settle()
		time.Sleep(time.Minute)
		w.Drain("n2", time.Minute, false)
		for range 5 {
			w.Settle()
		}
		byNode := w.PodsByNode()
		if byNode["n2"] != 0 || byNode["n1"]+byNode["n3"] != 3 {
			t.Errorf("Pods by node after draining n2 = %v, want 3 on the other nodes", byNode)
		}
	})
}

// slowWorkloads create or scale workloads whose Pods take 20 seconds to become available.
var slowWorkloads = map[string]func(w *leadertest.World, replicas int32){
	"Deployment": func(w *leadertest.World, replicas int32) {
		w.Deploy("web", replicas, "web:v1", func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 20 })
	},
	"ReplicaSet": func(w *leadertest.World, replicas int32) {
		w.PutReplicaSet("web", replicas, "web:v1")
		row, _ := w.Store.Get(state.Key{Kind: object.KindReplicaSet, Namespace: "default", Name: "web"})
		s := leadertest.Decode[appsv1.ReplicaSet](w, row)
		s.Spec.MinReadySeconds = 20
		w.Put(s)
	},
}

// The replacement for a Pod on a draining node may exceed the quota. The replacement is removed if
// the drain is canceled.
func TestCanceledDrainLeavesNoPodOverQuota(t *testing.T) {
	t.Parallel()
	for name, create := range slowWorkloads {
		for _, later := range []int32{3, 4, 6} { // replica count set during the drain
			t.Run(fmt.Sprintf("%s with %d replicas", name, later), func(t *testing.T) {
				leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
					putQuota(w, "3")
					create(w, 4)
					w.Settle()
					time.Sleep(time.Minute)
					before := w.PodsByNode()
					w.Drain("n2", 8*time.Second, false)
					w.Settle()
					if got := w.PodsByNode(); got["n1"]+got["n2"]+got["n3"] != 4 {
						t.Fatalf("the Pod on n2 has no replacement yet: %v", got)
					}
					create(w, later)
					w.Advance(time.Minute)
					w.Uncordon("n2")
					w.Advance(time.Minute)
					byNode := w.PodsByNode()
					if byNode["n1"]+byNode["n2"]+byNode["n3"] != 3 || byNode[""] != int(later)-3 || byNode["n2"] != before["n2"] {
						t.Errorf("Pods by node after a canceled drain = %v, before the drain %v; want 3 scheduled Pods and n2 unchanged", byNode, before)
					}
				})
			})
		}
	}
}

// An evicted Pod entitles one Pod to exceed the quota, even if the workload is scaled up after a
// second drain has replaced that Pod in turn.
func TestScaleUpDuringDrainsAddsNoPodOverQuota(t *testing.T) {
	t.Parallel()
	for name, create := range slowWorkloads {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				putQuota(w, "1")
				create(w, 6) // enough for a surge of two Pods
				w.Advance(2 * time.Minute)
				drained, firstReplacement := drainPodAndReplacement(w)
				w.Delete(object.KeyOf(firstReplacement))
				w.Settle()

				create(w, 8)
				w.Settle()

				if got := w.PodsByNode(); got["n1"]+got["n2"]+got["n3"] != 2 {
					t.Errorf("Pods by node while draining %v = %v, want the original Pod and one replacement", drained, got)
				}
			})
		})
	}
}

// drainPodAndReplacement drains the node of the only scheduled Pod, and then that of its replacement.
func drainPodAndReplacement(w *leadertest.World) (drained []string, replacement *corev1.Pod) {
	var last *corev1.Pod
	for range 2 {
		for _, p := range w.Pods() {
			if p.Spec.NodeName != "" && !slices.Contains(drained, p.Spec.NodeName) {
				last = p
			}
		}
		drained = append(drained, last.Spec.NodeName)
		w.Drain(last.Spec.NodeName, time.Minute, false)
		w.Settle()
	}
	return drained, last
}

// A second drain evicts the replacement, which is gone by the time both drains are canceled.
func TestCanceledDrainRemovesReplacementOfReplacement(t *testing.T) {
	t.Parallel()
	for name, create := range slowWorkloads {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				putQuota(w, "1")
				create(w, 6)
				w.Advance(2 * time.Minute)
				drained, firstReplacement := drainPodAndReplacement(w)
				if got := w.PodsByNode(); got["n1"] != 1 || got["n2"] != 1 || got["n3"] != 1 {
					t.Fatalf("Pods by node during both drains = %v, want one on each", got)
				}
				w.StopLeader() // so that it sees the following changes together
				w.Delete(object.KeyOf(firstReplacement))
				w.Uncordon(drained[0])
				w.Uncordon(drained[1])
				w.StartLeader()
				w.Advance(time.Minute)
				if got := w.PodsByNode(); got["n1"]+got["n2"]+got["n3"] != 1 || got[drained[0]] != 1 {
					t.Errorf("Pods by node after canceled drains = %v, want only the original Pod on %s", got, drained[0])
				}
			})
		})
	}
}

func TestFullQuotaAllowsDrainAndFailover(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		putQuota(w, "3")
		w.Deploy("web", 3, "web:v1")
		w.Settle()
		w.Drain("n2", time.Minute, false)
		for range 5 {
			w.Settle()
		}
		if left := w.PodsByNode()["n2"]; left != 0 {
			t.Errorf("%d Pods remain on the drained node", left)
		}
		w.CrashAgent("n3")
		for range 5 {
			w.Settle()
		}
		w.WantComplete("web", 3)
	})
}
