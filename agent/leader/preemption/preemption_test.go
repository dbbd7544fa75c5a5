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

// endingAfter has Pods go on for a while once they are asked to go.
func endingAfter(seconds int64) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		d.Spec.Template.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: seconds}}}
	}
}

// nominated counts the Pods that room is kept for.
func nominated(w *leadertest.World) (n int) {
	for _, p := range w.Pods() {
		if p.Status.NominatedNodeName != "" {
			n++
		}
	}
	return n
}

// Whoever asks why a Pod waits hears what preemption does for it.
func TestARefusalTellsWhatPreemptionDoes(t *testing.T) {
	t.Parallel()
	tests := map[string]struct {
		budget int // of the Pods that fill the nodes
		cpu    string
		class  string
		want   string
	}{
		"its class pushes nobody out": {0, "3", "patient", "its class does not, of 3 nodes 0 without victims"},
		"none is less important":      {0, "3", "", "none is less important, of 3 nodes 3 without victims"},
		"one is about to":             {0, "3", "high", "kept on n1, ends busy"},
		"a budget needs them all":     {3, "3", "high", "would on n1, budgets [default/busy]"},
		"it would fit nowhere":        {0, "5", "high", "0/3 nodes fit: 3 too little cpu (needs 5, most free 4 on n1), of 3 nodes 0 without victims"},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.PutPriorityClass("high", 1000)
				w.Put(&schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{Name: "patient", UID: "patient"}, Value: 1000, PreemptionPolicy: new(corev1.PreemptNever)})
				if tt.budget > 0 {
					w.PutBudget("busy", tt.budget)
				}
				w.Deploy("busy", 3, "web:v1", leadertest.CPUAndPriority("3", ""), endingAfter(20))
				w.Settle()
				w.Deploy("next", 1, "web:v1", leadertest.CPUAndPriority(tt.cpu, tt.class))
				w.Settle()
				i := slices.IndexFunc(w.Pods(), func(p *corev1.Pod) bool { return p.Labels["app"] == "next" })
				refused, _ := w.Leader().Refusal(object.KeyOf(w.Pods()[i]))
				if refused == nil || refused.Outlook == nil {
					t.Fatalf("nothing is said of it: %+v", refused)
				}
				if got := outlookText(refused.Outlook); got != tt.want {
					t.Errorf("it says %q, want %q", got, tt.want)
				}
			})
		})
	}
}

func outlookText(o *scheduling.Outlook) string {
	futile := fmt.Sprintf(", of %d nodes %d without victims", o.Nodes, o.Victimless)
	switch {
	case o.Kept && len(o.Victims) == 1:
		owner, _, _ := strings.Cut(strings.TrimPrefix(o.Victims[0].Pod, "default/"), "-")
		return "kept on " + o.Node + ", ends " + owner
	case o.Never:
		return "its class does not" + futile
	case o.Node != "":
		return fmt.Sprintf("would on %s, budgets %v", o.Node, o.Budgets)
	case o.Without != nil:
		return o.Without.String() + futile
	}
	return "none is less important" + futile
}

// Two Pods have to go. The one that ends first is made again at once, and must not take the room.
func TestRoomIsKeptUntilTheLastPodThatMakesItHasEnded(t *testing.T) {
	t.Parallel()
	for name, meanwhile := range map[string]func(*leadertest.World){
		"one leader":   func(*leadertest.World) {},
		"a new leader": func(w *leadertest.World) { w.StopLeader(); w.StartLeader() },
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.PutPriorityClass("high", 1_000_000)
				w.Deploy("quick", 3, "web:v1", leadertest.CPUAndPriority("1400m", ""))
				w.Deploy("slow", 3, "web:v1", leadertest.CPUAndPriority("1400m", ""), endingAfter(8))
				w.Settle()
				w.Deploy("vip", 1, "web:v1", leadertest.CPUAndPriority("3", "high"))
				time.Sleep(100 * time.Millisecond)
				meanwhile(w)
				w.Settle()
				if got := nominated(w); got != 1 {
					t.Errorf("room is kept for %d Pods while one ends, want 1", got)
				}
				w.Advance(20 * time.Second)
				w.WantComplete("vip", 1)
				if quick, slow := w.ReadyPods("quick"), w.ReadyPods("slow"); quick != 2 || slow != 2 || nominated(w) != 0 {
					t.Errorf("%d and %d of the others are ready, want 2 each; room is kept for %d", quick, slow, nominated(w))
				}
			})
		})
	}
}

func TestRoomIsKeptNoLongerThanItIsNeeded(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutPriorityClass("high", 1_000_000)
		w.Deploy("quick", 3, "web:v1", leadertest.CPUAndPriority("1400m", ""))
		w.Deploy("slow", 3, "web:v1", leadertest.CPUAndPriority("1400m", ""), endingAfter(8))
		w.Settle()
		w.Deploy("vip", 1, "web:v1", leadertest.CPUAndPriority("3", "high"))
		w.Settle()
		w.Deploy("vip", 0, "web:v1", leadertest.CPUAndPriority("3", "high"))
		w.Advance(20 * time.Second)
		w.WantComplete("quick", 3)
		w.WantComplete("slow", 3)
	})
}

// Whatever is asked for, and however long Pods take to end: in the end all are where they stay.
func TestMakingRoomComesToRest(t *testing.T) {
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
						leadertest.CPUAndPriority(fmt.Sprintf("%dm", 300+100*r.IntN(30)), classes[r.IntN(4)]), endingAfter(int64(r.IntN(12))))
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
							t.Errorf("pod %s changes though nothing happens", key.Name)
						}
					}
				}
				for _, p := range w.Pods() {
					if p.Status.NominatedNodeName != "" || p.DeletionTimestamp != nil {
						t.Errorf("pod %s waits for room on %q", object.KeyOf(p), p.Status.NominatedNodeName)
					}
				}
			})
		})
	}
}

func TestAPodThatMakesRoomHasTheEventPreempted(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.PutPriorityClass("high", 1_000_000)
		w.Deploy("low", 3, "web:v1", leadertest.CPUAndPriority("3", ""))
		w.Settle()
		before := w.Pods()
		w.Deploy("vip", 1, "web:v1", leadertest.CPUAndPriority("3", "high"))
		w.Advance(5 * time.Second)
		told := int32(0)
		for _, p := range before {
			told += w.Events(p.Name)["Preempted"]
		}
		if told != 1 {
			t.Errorf("%d events Preempted, want 1", told)
		}
	})
}

func TestTheImportantGetRoomWithinBudgets(t *testing.T) {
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
			t.Errorf("%d of the Pods are there that a budget needs", got)
		}
		if on := w.AppPodsByNode("shop"); w.ReadyPods("shop") != 1 || on[""] != 1 {
			t.Errorf("the important run on %v, want one, and one that waits", on)
		}
		if on := w.AppPodsByNode("batch"); on[""] != 1 {
			t.Errorf("the Pod that made room runs on %v, want it to wait", on)
		}
		for _, p := range w.Pods() {
			if p.Labels["app"] == "shop" && p.Spec.NodeName != "" && (p.Spec.Priority == nil || *p.Spec.Priority != 1000) {
				t.Errorf("the Pod does not say its priority: %v", p.Spec.Priority)
			}
		}
		before := len(w.Transactions())
		time.Sleep(10 * time.Minute)
		if n := len(w.Transactions()) - before; n > 10 {
			t.Errorf("%d transactions in ten minutes in which nothing happened", n)
		}
		w.Delete(state.Key{Kind: object.KindPriorityClass, Name: "high"})
		w.Settle()
		if w.ReadyPods("shop") != 1 {
			t.Error("a Pod went with its class")
		}
	})
}
