package leader

import (
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
)

func daemonKey(name string) state.Key {
	return state.Key{Kind: object.KindDaemonSet, Namespace: "default", Name: name}
}

// daemonSet makes a DaemonSet, or changes it.
func (w *world) daemonSet(name, image string, change ...func(*appsv1.DaemonSet)) {
	w.t.Helper()
	d := &appsv1.DaemonSet{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID("ds-" + name), Generation: 1}}
	if row, ok := w.store.Get(daemonKey(name)); ok {
		d = decode[appsv1.DaemonSet](w, row)
		d.Generation++
	}
	labels := map[string]string{"app": name}
	d.Spec.Selector = &metav1.LabelSelector{MatchLabels: labels}
	d.Spec.Template = corev1.PodTemplateSpec{
		ObjectMeta: metav1.ObjectMeta{Labels: labels},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: image, ReadinessProbe: &corev1.Probe{}}}},
	}
	for _, c := range change {
		c(d)
	}
	object.KindsByName[object.KindDaemonSet].Default(d)
	w.put(d)
}

// daemons lists the Pods of a DaemonSet: "n1 v1 ready, n2 v1".
func (w *world) daemons(name string) string {
	w.t.Helper()
	var out []string
	for _, p := range w.pods() {
		if p.Labels["app"] != name || p.DeletionTimestamp != nil {
			continue
		}
		text := p.Spec.NodeName + " " + p.Spec.Containers[0].Image
		if slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool { return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue }) {
			text += " ready"
		}
		out = append(out, text)
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}

func (w *world) wantDaemons(name, want string) {
	w.t.Helper()
	if got := w.daemons(name); got != want {
		w.t.Errorf("%s has %q, want %q", name, got, want)
	}
}

func TestADaemonSetHasAPodOnEachNodeThoseThatJoinToo(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.daemonSet("logs", "v1")
		w.settle()
		w.wantDaemons("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready")
		w.join("n4")
		w.settle()
		w.wantDaemons("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready, n4 v1 ready")
		s := decode[appsv1.DaemonSet](w, must(w, daemonKey("logs"))).Status
		got := []int32{s.DesiredNumberScheduled, s.CurrentNumberScheduled, s.UpdatedNumberScheduled, s.NumberReady, s.NumberAvailable, s.NumberUnavailable, s.NumberMisscheduled}
		if want := []int32{4, 4, 4, 4, 4, 0, 0}; !slices.Equal(got, want) {
			t.Errorf("the status counts %v, want %v", got, want)
		}
	})
}

func TestADaemonSetFollowsTheLabelsOfNodes(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.daemonSet("gpu", "v1", func(d *appsv1.DaemonSet) { d.Spec.Template.Spec.NodeSelector = map[string]string{"gpu": "yes"} })
		w.settle()
		w.wantDaemons("gpu", "")
		w.editNode("n2", func(n *corev1.Node) { n.Labels = map[string]string{"gpu": "yes"} })
		w.settle()
		w.wantDaemons("gpu", "n2 v1 ready")
		w.editNode("n2", func(n *corev1.Node) { n.Labels = nil })
		w.settle()
		w.wantDaemons("gpu", "")
	})
}

// The dead node neither holds up the others nor is forgotten.
func TestADeadNodeHoldsUpNoUpdateOfADaemonSet(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.daemonSet("logs", "v1")
		w.settle()
		w.cut("n3")
		w.pass(5 * time.Second)
		w.daemonSet("logs", "v2")
		w.pass(5 * time.Second)
		w.wantDaemons("logs", "n1 v2 ready, n2 v2 ready, n3 v1")
		if p := object.KindsByName[object.KindDaemonSet].Progress(decode[appsv1.DaemonSet](w, must(w, daemonKey("logs"))), nil); !p.Done || !strings.Contains(p.Summary, "n3") {
			t.Errorf("whoever waits for it reads %+v", p)
		}
		w.restore("n3")
		w.pass(5 * time.Second)
		w.wantDaemons("logs", "n1 v2 ready, n2 v2 ready, n3 v2 ready")
	})
}

func TestANodeThatIsLostByAnUpdateStopsIt(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.daemonSet("logs", "v1")
		w.settle()
		w.daemonSet("logs", "v2", func(d *appsv1.DaemonSet) { d.Spec.MinReadySeconds = 5 })
		w.pass(8 * time.Second)
		w.wantDaemons("logs", "n1 v2 ready, n2 v2 ready, n3 v1 ready")
		w.cut("n2")
		w.pass(time.Minute)
		w.wantDaemons("logs", "n1 v2 ready, n2 v2, n3 v1 ready")
		none := func() []*corev1.Pod { return nil }
		if h := object.KindsByName[object.KindDaemonSet].Health(decode[appsv1.DaemonSet](w, must(w, daemonKey("logs"))), none); len(h.Problems) != 1 ||
			!strings.Contains(h.Problems[0], "node n2 is lost after getting revision 2") {
			t.Errorf("status says %q", h.Problems)
		}
		w.restore("n2")
		w.sayReady("n2")
		w.pass(time.Minute)
		w.wantDaemons("logs", "n1 v2 ready, n2 v2 ready, n3 v2 ready")
	})
}

// A bad version stops at its first node, and the last healthy one comes back there.
func TestABadVersionOfADaemonSetIsRolledBack(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.daemonSet("logs", "v1")
		w.settle()
		w.daemonSet("logs", "bad")
		w.pass(time.Minute)
		w.wantDaemons("logs", "n1 bad, n2 v1 ready, n3 v1 ready")
		w.pass(10 * time.Minute) // it is slow, and not known to fail
		w.wantDaemons("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready")
		if p := object.KindsByName[object.KindDaemonSet].Progress(decode[appsv1.DaemonSet](w, must(w, daemonKey("logs"))), nil); !p.RolledBack || !strings.Contains(p.Failure, "revision 2 was rolled back to revision 1") {
			t.Errorf("whoever waits for it reads %+v", p)
		}
		w.join("n4")
		w.settle()
		w.wantDaemons("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready, n4 v1 ready")
		w.daemonSet("logs", "v3")
		w.pass(5 * time.Second)
		w.wantDaemons("logs", "n1 v3 ready, n2 v3 ready, n3 v3 ready, n4 v3 ready")
	})
}

func TestADrainAndAShutdownLeaveThePodsOfADaemonSet(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.daemonSet("logs", "v1")
		w.deploy("web", 3, "web:v1")
		w.settle()
		before := w.uidsOn("n2", "logs")
		w.goDown("n2", 30*time.Second)
		w.pass(10 * time.Second)
		if on := w.on(); on["n2"] != 1 || w.uidsOn("n2", "logs") != before {
			t.Fatalf("Pods by node: %v, and the DaemonSet's is %q, was %q", on, w.uidsOn("n2", "logs"), before)
		}
		// Its machine ends it, and nothing is made there until that is back.
		for _, p := range w.pods() {
			if p.Spec.NodeName == "n2" {
				p.Status.Phase = corev1.PodSucceeded
				w.put(p)
			}
		}
		made := w.events("logs")["SuccessfulCreate"]
		w.pass(15 * time.Second)
		if got := w.events("logs")["SuccessfulCreate"]; got != made {
			t.Errorf("%d Pods were made for a node that goes down", got-made)
		}
		w.cut("n2")
		w.pass(20 * time.Second)
		w.restore("n2")
		w.pass(20 * time.Second)
		w.wantDaemons("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready")
		if got := w.events("logs")["SuccessfulCreate"]; got != made+1 {
			t.Errorf("%d Pods were made once the node was back, want 1", got-made)
		}
	})
}

// sayReady has a node that is back say that its Pods run, as they did all the time.
func (w *world) sayReady(node string) {
	for _, p := range w.pods() {
		for i := range p.Status.Conditions {
			if c := &p.Status.Conditions[i]; p.Spec.NodeName == node && c.Type == corev1.PodReady {
				c.Status, p.Status.Reason = corev1.ConditionTrue, ""
				w.put(p)
			}
		}
	}
}

func (w *world) uidsOn(node, app string) string {
	var out []string
	for _, p := range w.pods() {
		if p.Spec.NodeName == node && p.Labels["app"] == app {
			out = append(out, string(p.UID))
		}
	}
	return strings.Join(out, " ")
}

// A node without room has its Pod wait, which says why, and gets it once there is room.
func TestAPodOfADaemonSetWaitsForRoomOnItsNode(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.deploy("big", 1, "big:v1", func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.NodeSelector = map[string]string{"big": "yes"}
			d.Spec.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("8Gi")}
		})
		w.editNode("n2", func(n *corev1.Node) { n.Labels = map[string]string{"big": "yes"} })
		w.settle()
		w.daemonSet("logs", "v1", func(d *appsv1.DaemonSet) {
			d.Spec.Template.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("1Gi")}
		})
		w.pass(20 * time.Second)
		w.wantDaemons("logs", " v1, n1 v1 ready, n3 v1 ready")
		w.remove(deployKey("big"))
		w.pass(5 * time.Second)
		w.wantDaemons("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready")
	})
}

// A cordon keeps out what can run elsewhere.
func TestADaemonSetGetsToACordonedNode(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.editNode("n2", func(n *corev1.Node) { n.Spec.Unschedulable = true })
		w.editNode("n3", func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "team", Value: "red", Effect: corev1.TaintEffectNoSchedule}}
		})
		w.daemonSet("logs", "v1")
		w.daemonSet("all", "v1", func(d *appsv1.DaemonSet) {
			d.Spec.Template.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
		})
		w.pass(5 * time.Second)
		w.wantDaemons("logs", "n1 v1 ready, n2 v1 ready")
		w.wantDaemons("all", "n1 v1 ready, n2 v1 ready, n3 v1 ready")
		w.daemonSet("logs", "v2")
		w.pass(5 * time.Second)
		w.wantDaemons("logs", "n1 v2 ready, n2 v2 ready")
	})
}

func (w *world) daemonProgress(name string) kind.Progress {
	w.t.Helper()
	return object.KindsByName[object.KindDaemonSet].Progress(decode[appsv1.DaemonSet](w, must(w, daemonKey(name))), nil)
}

// With minReadySeconds no Pod of an old revision would be replaced yet.
func TestADaemonSetBeginsNoPodOfARevisionThatRunsNowhere(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.daemonSet("logs", "v1")
		w.settle()
		w.daemonSet("logs", "v1", func(d *appsv1.DaemonSet) { d.Spec.Template.Spec.NodeSelector = map[string]string{"off": "yes"} })
		w.pass(5 * time.Second)
		w.wantDaemons("logs", "")
		w.daemonSet("logs", "v2", func(d *appsv1.DaemonSet) { d.Spec.MinReadySeconds = 60 })
		w.pass(5 * time.Second)
		w.wantDaemons("logs", "n1 v2 ready, n2 v2 ready, n3 v2 ready")
		w.join("n4") // while none is available
		w.pass(5 * time.Second)
		w.wantDaemons("logs", "n1 v2 ready, n2 v2 ready, n3 v2 ready, n4 v2 ready")
	})
}

func TestTheLastHealthyPodOfADaemonSetComesBackAsItWas(t *testing.T) {
	inWorld(t, []string{"n1", "n2"}, func(w *world) {
		w.daemonSet("logs", "v1")
		w.settle()
		w.daemonSet("logs", "bad")
		w.pass(5 * time.Second)
		w.wantDaemons("logs", "n1 bad, n2 v1 ready")
		for _, p := range w.pods() {
			if p.Spec.NodeName == "n2" {
				w.remove(object.KeyOf(p))
			}
		}
		w.pass(5 * time.Second)
		w.wantDaemons("logs", "n1 bad, n2 v1 ready")
	})
}

func TestThePodOfADaemonSetOnANodeThatIsTaintedLaterStaysAndIsToldOf(t *testing.T) {
	inWorld(t, three, func(w *world) {
		health := func() kind.Health {
			return object.KindsByName[object.KindDaemonSet].Health(decode[appsv1.DaemonSet](w, must(w, daemonKey("logs"))), func() []*corev1.Pod { return nil })
		}
		w.daemonSet("logs", "v1")
		w.settle()
		w.editNode("n2", func(n *corev1.Node) {
			n.Spec.Taints = []corev1.Taint{{Key: "team", Effect: corev1.TaintEffectNoSchedule}}
		})
		w.settle()
		if h := health(); h.Wanted != 3 || len(h.Problems) > 0 {
			t.Errorf("before an update status reads %+v, want 3 Pods and no problem", h)
		}
		w.daemonSet("logs", "v2")
		w.pass(5 * time.Second)
		w.wantDaemons("logs", "n1 v2 ready, n2 v1 ready, n3 v2 ready")
		const want = "2 of 2 available; node n2 is tainted: the Pod there stays, and gets no updates until the template tolerates the taint"
		if p := w.daemonProgress("logs"); !p.Done || p.Summary != want {
			t.Errorf("whoever waits for it reads %+v, want %q", p, want)
		}
		if h := health(); len(h.Problems) != 1 || !strings.Contains(h.Problems[0], "n2 is tainted") {
			t.Errorf("after an update status reads %+v", h)
		}
		w.daemonSet("logs", "v2", func(d *appsv1.DaemonSet) {
			d.Spec.Template.Spec.Tolerations = []corev1.Toleration{{Key: "team", Operator: corev1.TolerationOpExists}}
		})
		w.pass(5 * time.Second)
		w.wantDaemons("logs", "n1 v2 ready, n2 v2 ready, n3 v2 ready")
		if p := w.daemonProgress("logs"); p.Summary != "3 of 3 available" {
			t.Errorf("with a toleration it reads %+v", p)
		}
	})
}

func TestADaemonSetTellsOfThePodsThatWaitToBeDeleted(t *testing.T) {
	inWorld(t, three, func(w *world) {
		w.daemonSet("logs", "v1")
		w.settle()
		w.daemonSet("logs", "v2", func(d *appsv1.DaemonSet) { d.Spec.UpdateStrategy.Type = appsv1.OnDeleteDaemonSetStrategyType })
		w.pass(5 * time.Second)
		w.wantDaemons("logs", "n1 v1 ready, n2 v1 ready, n3 v1 ready")
		const want = "3 of 3 available, 3 of an old revision and replaced only when deleted (OnDelete)"
		if p := w.daemonProgress("logs"); !p.Done || p.Summary != want {
			t.Errorf("whoever waits for it reads %+v, want %q", p, want)
		}
	})
}

func TestANodeIsUpdatedOnceItsOldDaemonIsGone(t *testing.T) {
	surge := func(d *appsv1.DaemonSet) {
		d.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateDaemonSet{MaxSurge: new(intstr.FromInt32(1))}
		d.Spec.Template.Spec.Containers[0].Lifecycle = &corev1.Lifecycle{PreStop: &corev1.LifecycleHandler{Sleep: &corev1.SleepAction{Seconds: 20}}}
	}
	inWorld(t, []string{"n1"}, func(w *world) {
		wantProgress := func(summary string, done bool) {
			t.Helper()
			if p := w.daemonProgress("logs"); p.Summary != summary || p.Done != done || p.Failure != "" {
				t.Errorf("with %s the progress is %+v, want %q and done: %t", w.daemons("logs"), p, summary, done)
			}
		}
		w.daemonSet("logs", "v1", surge)
		w.settle()
		w.daemonSet("logs", "bad", surge)
		w.pass(time.Minute)
		w.wantDaemons("logs", "n1 bad, n1 v1 ready")
		wantProgress("1 of 1 available, 0 of 1 updated", false)

		w.daemonSet("logs", "app:away", surge)
		w.pass(time.Minute)
		w.wantDaemons("logs", "n1 app:away, n1 v1 ready")
		wantProgress("1 of 1 available, 0 of 1 updated", false)
		health := object.KindsByName[object.KindDaemonSet].Health(decode[appsv1.DaemonSet](w, must(w, daemonKey("logs"))), w.pods)
		if len(health.Problems) != 1 || !strings.Contains(health.Problems[0], "its rollout does not get on") {
			t.Errorf("its problems are %q, want the rollout", health.Problems)
		}

		w.pass(10 * time.Minute)
		w.wantDaemons("logs", "n1 v1 ready")
		if p := w.daemonProgress("logs"); !p.RolledBack {
			t.Errorf("the progress is %+v, want a rollback", p)
		}

		w.daemonSet("logs", "v3", surge)
		w.pass(10 * time.Second)
		w.wantDaemons("logs", "n1 v3 ready") // the old one still stops
		wantProgress("1 of 1 available, 0 of 1 updated", false)
		w.pass(30 * time.Second)
		wantProgress("1 of 1 available", true)
	})
}
