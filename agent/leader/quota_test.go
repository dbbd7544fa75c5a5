package leader

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// quota bounds the Pods of the namespace default.
func (w *world) quota(pods string) {
	w.t.Helper()
	q := &corev1.ResourceQuota{Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourcePods: resource.MustParse(pods)}}}
	q.Name, q.Namespace, q.UID = "team", "default", "uid-of-team"
	w.put(q)
}

// withinQuota fails the test when more Pods have a node than the quota allows; those that leave it do
// not count.
func (w *world) withinQuota(most int) {
	w.watch(func(*logv1.Txn) {
		placed := 0
		for _, row := range w.store.List(object.KindPod, "default", "") {
			p := decode[corev1.Pod](w, row)
			leaves := false
			for _, c := range p.Status.Conditions {
				leaves = leaves || c.Type == corev1.DisruptionTarget && c.Status == corev1.ConditionTrue
			}
			if p.Spec.NodeName != "" && p.DeletionTimestamp == nil && !leaves {
				placed++
			}
		}
		if placed > most {
			w.t.Errorf("%d Pods have a node, and the quota allows %d", placed, most)
		}
	})
}

func unavailable(most string) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		rolling(1, 0)(d)
		d.Spec.Strategy.RollingUpdate.MaxUnavailable = new(intstr.Parse(most))
	}
}

// stoppingFirst are strategies by which one of two or three Pods goes first under a full quota.
var stoppingFirst = map[string]func(*appsv1.Deployment){
	"the default": func(*appsv1.Deployment) {}, "10%": unavailable("10%"), "one unavailable": rolling(1, 1), "no surge": rolling(0, 1),
}

func TestARolloutUnderAFullQuotaEnds(t *testing.T) {
	for name, strategy := range stoppingFirst {
		for _, n := range []int{1, 2, 3} {
			if n == 1 && (name == "the default" || name == "10%") {
				continue // the only Pod stays
			}
			t.Run(fmt.Sprint(name, " of ", n), func(t *testing.T) {
				inWorld(t, three, func(w *world) {
					w.quota(fmt.Sprint(n))
					w.deploy("web", int32(n), "web:v1", strategy)
					w.settle()
					w.wantComplete("web", int32(n))
					w.withinQuota(n)
					w.inStep(n+1, n-1)
					w.deploy("web", int32(n), "web:v2", strategy)
					w.pass(20 * time.Second)
					w.wantComplete("web", int32(n))
					w.wantTidy("web:v2")
				})
			})
		}
	}
}

func TestAFullQuotaDoesNotStopTheOnlyPod(t *testing.T) {
	for _, name := range []string{"the default", "10%"} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, three, func(w *world) {
				w.quota("1")
				w.deploy("web", 1, "web:v1", stoppingFirst[name])
				w.settle()
				w.inStep(2, 1)
				w.deploy("web", 1, "web:v2", stoppingFirst[name])
				w.pass(20 * time.Second)
				w.wantImages("under a full quota", map[string]int{"web:v1": 1, "web:v2": 1})
				w.wantProgress("under a full quota", deployment.ReasonProgress, `quota "team"`, "maxUnavailable: 1")
				w.quota("2")
				w.pass(20 * time.Second)
				w.wantComplete("web", 1)
				w.wantTidy("web:v2")
			})
		})
	}
}

func TestARolloutSaysThatOldPodsGoFirstForTheQuota(t *testing.T) {
	inWorld(t, three, func(w *world) {
		slow := func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 10 }
		w.quota("3")
		w.deploy("web", 3, "web:v1", slow)
		w.pass(time.Minute)
		w.deploy("web", 3, "web:v2", slow)
		for _, when := range []string{"with one new Pod", "with two"} {
			w.pass(5 * time.Second)
			w.wantProgress(when, deployment.ReasonProgress, "one old Pod at a time goes first", `quota "team"`)
			if text := w.progress("web").Message; strings.Contains(text, "maxUnavailable") {
				t.Errorf("%s, a rollout that goes on asks for another strategy: %s", when, text)
			}
			time.Sleep(3 * time.Second)
		}
	})
}

// An old Pod that goes first leaves its part of the quota to a new one of its Deployment, and a bad one
// to the Pod that it is rolled back to.
func TestNoOtherPodTakesTheQuotaOfARollout(t *testing.T) {
	for name, strategy := range stoppingFirst {
		for image, want := range map[string]string{"web:v2": "web:v2", "web:crash": "web:v1"} {
			t.Run(name+" to "+image, func(t *testing.T) {
				inWorld(t, three, func(w *world) {
					w.quota("4")
					w.deploy("web", 3, "web:v1", strategy, within(60))
					w.settle()
					w.deploy("other", 4, "other:v1") // three of them wait
					w.settle()
					w.withinQuota(4)
					w.deploy("web", 3, image, strategy, within(60))
					w.pass(2 * time.Minute)
					w.wantImages("in the end", map[string]int{want: 3, "other:v1": 4})
					if web, other := w.deployment("web").Status.AvailableReplicas, w.deployment("other").Status.AvailableReplicas; web != 3 || other != 1 {
						t.Errorf("%d Pods are available and %d of the other Deployment, want 3 and 1 as before", web, other)
					}
				})
			})
		}
	}
}

func TestAFullQuotaStopsNoPodThatMayNotBeMissing(t *testing.T) {
	for _, none := range []string{"0", "0%"} {
		inWorld(t, three, func(w *world) {
			w.quota("2")
			w.deploy("web", 2, "web:v1", unavailable(none))
			w.settle()
			w.inStep(3, 2)
			w.deploy("web", 2, "web:v2", unavailable(none))
			w.pass(10 * time.Second)
			w.wantImages("under a full quota", map[string]int{"web:v1": 2, "web:v2": 1})
			w.wantProgress("under a full quota", deployment.ReasonProgress, `quota "team"`, "maxUnavailable: 1")
			w.quota("3")
			w.settle()
			w.settle()
			w.wantComplete("web", 2)
			w.wantTidy("web:v2")
		})
	}
}

func TestNoPodGoesFirstForAQuotaThatItsSuccessorWouldNotGet(t *testing.T) {
	for name, tt := range map[string]struct {
		quota  string
		change func(*appsv1.Deployment)
	}{
		"the quota is exceeded": {"2", func(*appsv1.Deployment) {}},
		"no node takes the new Pod": {"3", func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "none"}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, three, func(w *world) {
				w.deploy("web", 3, "web:v1")
				w.settle()
				w.quota(tt.quota)
				w.inStep(4, 3)
				w.deploy("web", 3, "web:v2", tt.change)
				w.pass(20 * time.Second)
				w.wantImages("under the quota", map[string]int{"web:v1": 3, "web:v2": 1})
				w.wantProgress("under the quota", deployment.ReasonProgress, `quota "team"`)
			})
		})
	}
}

func TestNoPodGoesFirstThatLeavesTooLittleOfAQuota(t *testing.T) {
	inWorld(t, three, func(w *world) {
		q := &corev1.ResourceQuota{Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{corev1.ResourceRequestsCPU: resource.MustParse("300m")}}}
		q.Name, q.Namespace, q.UID = "team", "default", "uid-of-team"
		w.put(q)
		w.deploy("web", 3, "web:v1", requests("100m", "1Mi"))
		w.settle()
		w.deploy("web", 3, "web:v2", requests("150m", "1Mi"))
		w.pass(20 * time.Second)
		w.wantImages("with larger Pods", map[string]int{"web:v1": 3, "web:v2": 1})
		w.wantProgress("with larger Pods", deployment.ReasonProgress, "3 of 3 available", `quota "team"`)
		w.deploy("web", 3, "web:v3", requests("100m", "1Mi"))
		w.pass(20 * time.Second)
		w.wantImages("with Pods as large as before", map[string]int{"web:v3": 3})
		w.wantComplete("web", 3)
	})
}

func TestPodsBeyondAQuotaWaitForIt(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.quota("2")
		w.withinQuota(2)
		w.deploy("web", 4, "web:v1")
		w.settle()
		if got, want := w.refused(), `its namespace default has used up quota "team": 2 of 2 Pods`; got != want {
			t.Errorf("Pods wait as %q, want %q", got, want)
		}
		if text := w.progress("web").Message; !strings.Contains(text, `quota "team"`) {
			t.Errorf("who waits for the rollout reads %q, and nothing of the quota", text)
		}
	})
	inWorld(t, three, func(w *world) {
		w.quota("2")
		w.deploy("web", 4, "web:v1")
		w.settle()
		w.quota("4")
		w.settle()
		w.wantComplete("web", 4)
	})
}

func TestADrainedNodeMakesNoRoomInAFullQuota(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.quota("3")
		w.deploy("web", 4, "web:v1") // one waits
		w.settle()
		time.Sleep(time.Minute)
		w.drain("n2", time.Minute, false)
		for range 5 {
			w.settle()
		}
		on := w.on()
		if on["n2"] != 0 || on["n1"]+on["n3"] != 3 {
			t.Errorf("after a drain of n2 under a quota of 3 Pods the nodes have %v", on)
		}
	})
}

// The replacement of a Pod on a drained node passes the quota. It goes if that Pod stays after all.
func TestADrainThatIsGivenUpLeavesNoPodBeyondTheQuota(t *testing.T) {
	for name, create := range map[string]func(w *world, replicas int32){
		"of a Deployment": func(w *world, replicas int32) {
			w.deploy("web", replicas, "web:v1", func(d *appsv1.Deployment) { d.Spec.MinReadySeconds = 20 })
		},
		"of a ReplicaSet": func(w *world, replicas int32) {
			w.replicaSet("web", replicas, "web:v1")
			row, _ := w.store.Get(state.Key{Kind: object.KindReplicaSet, Namespace: "default", Name: "web"})
			s := decode[appsv1.ReplicaSet](w, row)
			s.Spec.MinReadySeconds = 20
			w.put(s)
		},
	} {
		for _, later := range []int32{3, 4, 6} { // replicas, changed while the node is drained
			t.Run(fmt.Sprintf("%s with %d replicas", name, later), func(t *testing.T) {
				inWorld(t, three, func(w *world) {
					w.quota("3")
					create(w, 4)
					w.settle()
					time.Sleep(time.Minute)
					before := w.on()
					w.drain("n2", 8*time.Second, false)
					w.settle()
					if got := w.on(); got["n1"]+got["n2"]+got["n3"] != 4 {
						t.Fatalf("nothing stands in for the Pod on n2 yet: %v", got)
					}
					create(w, later)
					w.pass(time.Minute)
					w.uncordon("n2")
					w.pass(time.Minute)
					on := w.on()
					if on["n1"]+on["n2"]+on["n3"] != 3 || on[""] != int(later)-3 || on["n2"] != before["n2"] {
						t.Errorf("under a quota of 3 Pods the nodes have %v after a drain that was given up, %v before", on, before)
					}
				})
			})
		}
	}
}

func TestAFullQuotaHoldsUpNeitherADrainNorAFailover(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.quota("3")
		w.deploy("web", 3, "web:v1")
		w.settle()
		w.drain("n2", time.Minute, false)
		for range 5 {
			w.settle()
		}
		if left := w.on()["n2"]; left != 0 {
			t.Errorf("%d Pods stay on a drained node", left)
		}
		w.crash("n3")
		for range 5 {
			w.settle()
		}
		w.wantComplete("web", 3)
	})
}
