package preemption_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/consensus/state"
)

// preStopSleep makes Pods take the given time to terminate.
func preStopSleep(seconds int64) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		d.Spec.Template.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: seconds}}}
	}
}

// nominated counts the Pods that have a nominated node.
func nominated(w *leadertest.World) (n int) {
	for _, p := range w.Pods() {
		if p.Status.NominatedNodeName != "" {
			n++
		}
	}
	return n
}

// The explanation of an unschedulable Pod says whether preempting other Pods would let it run.
func TestRefusalPredictsPreemption(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		budget int // minAvailable of the Pods that fill the nodes
		cpu    string
		class  string
		want   string
	}{
		"class never preempts":   {0, "3", "patient", "never preempts"},
		"no lower-priority Pods": {0, "3", "", "no lower-priority Pods"},
		"victim is terminating":  {0, "3", "high", "nominated n1, stopping busy"},
		"blocked by a budget":    {3, "3", "high", "would preempt on n1, budgets [default/busy]"},
		"fits nowhere":           {0, "5", "high", "0/3 nodes fit: 3 with insufficient cpu (needs 5, most free 4 on n1)"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.PutPriorityClass("high", 1000)
				w.Put(&schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{Name: "patient", UID: "patient"}, Value: 1000, PreemptionPolicy: new(corev1.PreemptNever)})
				if tt.budget > 0 {
					w.PutBudget("busy", tt.budget)
				}
				w.Deploy("busy", 3, "web:v1", leadertest.CPUAndPriority("3", ""), preStopSleep(20))
				w.Settle()
				w.Deploy("next", 1, "web:v1", leadertest.CPUAndPriority(tt.cpu, tt.class))
				w.Settle()
				i := slices.IndexFunc(w.Pods(), func(p *corev1.Pod) bool { return p.Labels["app"] == "next" })
				refused, _ := w.Leader().Refusal(object.KeyOf(w.Pods()[i]))
				if refused == nil || refused.Outlook == nil {
					t.Fatalf("refusal has no outlook: %+v", refused)
				}
				if got := outlookText(refused.Outlook); got != tt.want {
					t.Errorf("got %q, want %q", got, tt.want)
				}
			})
		})
	}
}

func outlookText(o *scheduling.Outlook) string {
	switch {
	case o.Kept && len(o.Victims) == 1:
		owner, _, _ := strings.Cut(strings.TrimPrefix(o.Victims[0].Pod, "default/"), "-")
		return "nominated " + o.Node + ", stopping " + owner
	case o.Never:
		return "never preempts"
	case o.Node != "":
		return fmt.Sprintf("would preempt on %s, budgets %v", o.Node, o.Budgets)
	case o.Without != nil:
		return o.Without.String()
	}
	return "no lower-priority Pods"
}

// Two Pods are preempted. The one that exits first is recreated immediately, and must not use the
// freed capacity.
func TestNominationLastsUntilVictimsExit(t *testing.T) {
	t.Parallel()
	for name, interrupt := range map[string]func(*leadertest.World){
		"one leader":   func(*leadertest.World) {},
		"a new leader": func(w *leadertest.World) { w.StopLeader(); w.StartLeader() },
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.PutPriorityClass("high", 1_000_000)
				w.Deploy("quick", 3, "web:v1", leadertest.CPUAndPriority("1400m", ""))
				w.Deploy("slow", 3, "web:v1", leadertest.CPUAndPriority("1400m", ""), preStopSleep(8))
				w.Settle()
				w.Deploy("vip", 1, "web:v1", leadertest.CPUAndPriority("3", "high"))
				time.Sleep(100 * time.Millisecond)
				interrupt(w)
				w.Settle()
				if got := nominated(w); got != 1 {
					t.Errorf("%d Pods are nominated while a victim terminates, want 1", got)
				}
				w.Advance(20 * time.Second)
				w.WantComplete("vip", 1)
				if quick, slow := w.ReadyPods("quick"), w.ReadyPods("slow"); quick != 2 || slow != 2 || nominated(w) != 0 {
					t.Errorf("%d quick and %d slow Pods are ready, want 2 each; %d are nominated, want 0", quick, slow, nominated(w))
				}
			})
		})
	}
}

func TestNominationEndsWithPod(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutPriorityClass("high", 1_000_000)
		w.Deploy("quick", 3, "web:v1", leadertest.CPUAndPriority("1400m", ""))
		w.Deploy("slow", 3, "web:v1", leadertest.CPUAndPriority("1400m", ""), preStopSleep(8))
		w.Settle()
		w.Deploy("vip", 1, "web:v1", leadertest.CPUAndPriority("3", "high"))
		w.Settle()
		w.Deploy("vip", 0, "web:v1", leadertest.CPUAndPriority("3", "high"))
		w.Advance(20 * time.Second)
		w.WantComplete("quick", 3)
		w.WantComplete("slow", 3)
	})
}

// Preemption must reach a stable placement for any requests and termination times.
func TestPreemptionConverges(t *testing.T) {
	t.Parallel()
	for seed := range leadertest.Seeds(10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				r := rand.New(rand.NewPCG(seed, 7))
				classes := []string{"", "some", "more", "most"}
				for i, name := range classes[1:] {
					w.PutPriorityClass(name, int32(i+1))
				}
				for i := range 8 {
					w.Deploy(fmt.Sprintf("d%d", i), int32(1+r.IntN(3)), "web:v1",
						leadertest.CPUAndPriority(fmt.Sprintf("%dm", 300+100*r.IntN(30)), classes[r.IntN(4)]), preStopSleep(int64(r.IntN(12))))
					w.Advance(time.Duration(r.IntN(5000)) * time.Millisecond)
					if r.IntN(4) == 0 {
						w.StopLeader()
						w.StartLeader()
					}
				}
				w.Advance(5 * time.Minute)
				before := len(w.Transactions())
				w.Advance(10 * time.Minute)
				for _, txn := range w.Transactions()[before:] {
					for _, op := range txn.GetOps() {
						if key := state.KeyOf(op.GetKey()); key.Kind == object.KindPod && !op.GetCheck() {
							t.Errorf("pod %s changed in an idle cluster", key.Name)
						}
					}
				}
				for _, p := range w.Pods() {
					if p.Status.NominatedNodeName != "" || p.DeletionTimestamp != nil {
						t.Errorf("pod %s is still terminating or nominated to %q", object.KeyOf(p), p.Status.NominatedNodeName)
					}
				}
			})
		})
	}
}

func TestVictimGetsPreemptedEvent(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutPriorityClass("high", 1_000_000)
		w.Deploy("low", 3, "web:v1", leadertest.CPUAndPriority("3", ""))
		w.Settle()
		before := w.Pods()
		w.Deploy("vip", 1, "web:v1", leadertest.CPUAndPriority("3", "high"))
		w.Advance(5 * time.Second)
		events := int32(0)
		for _, p := range before {
			events += w.Events(p.Name)["Preempted"]
		}
		if events != 1 {
			t.Errorf("got %d Preempted events, want 1", events)
		}
	})
}

func TestPreemptionRespectsBudgets(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutPriorityClass("high", 1000)
		w.PutBudget("kept", 2)
		w.Deploy("kept", 2, "web:v1", leadertest.MemoryAndPriority("6Gi", ""))
		w.Settle()
		w.Deploy("batch", 1, "web:v1", leadertest.MemoryAndPriority("6Gi", ""))
		w.Settle()
		w.Deploy("shop", 2, "web:v1", leadertest.MemoryAndPriority("6Gi", "high"))
		for range 20 {
			w.Settle()
		}
		if got := w.ReadyPods("kept"); got != 2 {
			t.Errorf("%d Pods under the budget are ready, want 2", got)
		}
		if byNode := w.AppPodsByNode("shop"); w.ReadyPods("shop") != 1 || byNode[""] != 1 {
			t.Errorf("high-priority Pods by node: %v, want one running and one pending", byNode)
		}
		if byNode := w.AppPodsByNode("batch"); byNode[""] != 1 {
			t.Errorf("preempted Pods by node: %v, want one pending", byNode)
		}
		for _, p := range w.Pods() {
			if p.Labels["app"] == "shop" && p.Spec.NodeName != "" && (p.Spec.Priority == nil || *p.Spec.Priority != 1000) {
				t.Errorf("the priority of bound pod %s is unset or not 1000", p.Name)
			}
		}
		before := len(w.Transactions())
		time.Sleep(10 * time.Minute)
		if n := len(w.Transactions()) - before; n > 10 {
			t.Errorf("got %d transactions in ten idle minutes, want at most 10", n)
		}
		w.Delete(state.Key{Kind: object.KindPriorityClass, Name: "high"})
		w.Settle()
		if w.ReadyPods("shop") != 1 {
			t.Error("deleting the PriorityClass stopped a Pod")
		}
	})
}
