package leader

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
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/place"
	"github.com/skein-dev/skein/consensus/state"
)

// taking asks for cpu, of which a machine has 4.
func taking(cpu, class string) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		d.Spec.Template.Spec.PriorityClassName = class
		d.Spec.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu)}
	}
}

// endingAfter has Pods go on for a while once they are asked to go.
func endingAfter(seconds int64) func(*appsv1.Deployment) {
	return func(d *appsv1.Deployment) {
		d.Spec.Template.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: seconds}}}
	}
}

// nominated counts the Pods that room is kept for.
func (w *world) nominated() (n int) {
	for _, p := range w.pods() {
		if p.Status.NominatedNodeName != "" {
			n++
		}
	}
	return n
}

// Whoever asks why a Pod waits hears what preemption does for it.
func TestARefusalTellsWhatPreemptionDoes(t *testing.T) {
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
			inWorld(t, three, func(w *world) {
				w.class("high", 1000)
				w.put(&schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{Name: "patient", UID: "patient"}, Value: 1000, PreemptionPolicy: new(corev1.PreemptNever)})
				if tt.budget > 0 {
					w.guard("busy", tt.budget)
				}
				w.deploy("busy", 3, "web:v1", taking("3", ""), endingAfter(20))
				w.settle()
				w.deploy("next", 1, "web:v1", taking(tt.cpu, tt.class))
				w.settle()
				i := slices.IndexFunc(w.pods(), func(p *corev1.Pod) bool { return p.Labels["app"] == "next" })
				refused, _ := w.lead.Refusal(object.KeyOf(w.pods()[i]))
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

func outlookText(o *place.Outlook) string {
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
	for name, meanwhile := range map[string]func(*world){
		"one leader":   func(*world) {},
		"a new leader": func(w *world) { w.resign(); w.begin() },
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, three, func(w *world) {
				w.class("high", 1_000_000)
				w.deploy("quick", 3, "web:v1", taking("1400m", ""))
				w.deploy("slow", 3, "web:v1", taking("1400m", ""), endingAfter(8))
				w.settle()
				w.deploy("vip", 1, "web:v1", taking("3", "high"))
				time.Sleep(100 * time.Millisecond)
				meanwhile(w)
				w.settle()
				if got := w.nominated(); got != 1 {
					t.Errorf("room is kept for %d Pods while one ends, want 1", got)
				}
				w.pass(20 * time.Second)
				w.wantComplete("vip", 1)
				if quick, slow := w.readyOf("quick"), w.readyOf("slow"); quick != 2 || slow != 2 || w.nominated() != 0 {
					t.Errorf("%d and %d of the others are ready, want 2 each; room is kept for %d", quick, slow, w.nominated())
				}
			})
		})
	}
}

func TestRoomIsKeptNoLongerThanItIsNeeded(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.class("high", 1_000_000)
		w.deploy("quick", 3, "web:v1", taking("1400m", ""))
		w.deploy("slow", 3, "web:v1", taking("1400m", ""), endingAfter(8))
		w.settle()
		w.deploy("vip", 1, "web:v1", taking("3", "high"))
		w.settle()
		w.deploy("vip", 0, "web:v1", taking("3", "high"))
		w.pass(20 * time.Second)
		w.wantComplete("quick", 3)
		w.wantComplete("slow", 3)
	})
}

// Whatever is asked for, and however long Pods take to end: in the end all are where they stay.
func TestMakingRoomComesToRest(t *testing.T) {
	for seed := range uint64(20) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inWorld(t, three, func(w *world) {
				r := rand.New(rand.NewPCG(seed, 7))
				classes := []string{"", "some", "more", "most"}
				for i, name := range classes[1:] {
					w.class(name, int32(i+1))
				}
				for i := range 8 {
					w.deploy(fmt.Sprintf("d%d", i), int32(1+r.IntN(3)), "web:v1",
						taking(fmt.Sprintf("%dm", 300+100*r.IntN(30)), classes[r.IntN(4)]), endingAfter(int64(r.IntN(12))))
					w.pass(time.Duration(r.IntN(5000)) * time.Millisecond)
					if r.IntN(4) == 0 {
						w.resign()
						w.begin()
					}
				}
				w.pass(5 * time.Minute)
				before := len(w.changes())
				w.pass(10 * time.Minute)
				for _, txn := range w.changes()[before:] {
					for _, op := range txn.GetOps() {
						if key := state.KeyOf(op.GetKey()); key.Kind == object.KindPod && !op.GetCheck() {
							t.Errorf("pod %s changes though nothing happens", key.Name)
						}
					}
				}
				for _, p := range w.pods() {
					if p.Status.NominatedNodeName != "" || p.DeletionTimestamp != nil {
						t.Errorf("pod %s waits for room on %q", object.KeyOf(p), p.Status.NominatedNodeName)
					}
				}
			})
		})
	}
}

func TestAPodThatMakesRoomHasTheEventPreempted(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.class("high", 1_000_000)
		w.deploy("low", 3, "web:v1", taking("3", ""))
		w.settle()
		before := w.pods()
		w.deploy("vip", 1, "web:v1", taking("3", "high"))
		w.pass(5 * time.Second)
		told := int32(0)
		for _, p := range before {
			told += w.events(p.Name)["Preempted"]
		}
		if told != 1 {
			t.Errorf("%d events Preempted, want 1", told)
		}
	})
}
