package nodehealth_test

import (
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/nodehealth"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// endOfWait is how long after PowerOff the leader stops waiting for the node.
const endOfWait = controller.ReturnWait - leadertest.HeartbeatAge

// runOnlyOn calls create while all other nodes are cordoned, and waits for the Pods.
func runOnlyOn(w *leadertest.World, node string, create func()) {
	w.T.Helper()
	cordon := func(cordoned bool) {
		for _, name := range leadertest.ThreeNodes {
			w.EditNode(name, func(n *corev1.Node) { n.Spec.Unschedulable = cordoned && name != node })
		}
		w.Settle()
	}

	cordon(true)
	create()
	w.Advance(10 * time.Second)
	cordon(false)

	if got := w.PodsByNode(); len(got) != 1 || got[node] == 0 {
		w.T.Fatalf("Pods are on %v, want all on %s", got, node)
	}
}

// waitingWorkloads create one Pod each, which cannot start on another node at once.
var waitingWorkloads = map[string]func(*leadertest.World){
	"a Deployment with a volume": func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
	},
	"a volume with automatic failover": func(w *leadertest.World) {
		w.PutClaim("data", corev1.ReadWriteOnce)
		claim := leadertest.Decode[corev1.PersistentVolumeClaim](w, leadertest.MustGet(w, leadertest.ClaimKey("data")))
		claim.Annotations = map[string]string{storage.AnnotationOnNodeLoss: "copy-after=1m"}
		w.Put(claim)
		w.Deploy("db", 1, "db:v1", leadertest.MountClaims("data"))
	},
	"a StatefulSet with a volume": func(w *leadertest.World) {
		w.PutClaim("data-db-0", corev1.ReadWriteOnce)
		w.PutStatefulSet("db", 1, "db:v1", leadertest.ClaimTemplate("1Gi"))
	},
	"an exclusive Pod": func(w *leadertest.World) { w.Deploy("db", 1, "db:v1", leadertest.Exclusive) },
}

// forEachWaitingWorkload runs a test with each of waitingWorkloads on n3.
func forEachWaitingWorkload(t *testing.T, test func(*leadertest.World)) {
	t.Helper()
	t.Parallel()
	for name, create := range waitingWorkloads {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				runOnlyOn(w, "n3", func() { create(w) })
				test(w)
			})
		})
	}
}

func showsWait(w *leadertest.World, node string) bool {
	return slices.ContainsFunc(w.Leader().Throttles(), func(t nodehealth.Throttle) bool {
		return t.Name == nodehealth.ThrottleReturn && t.Node == node
	})
}

func wantLost(w *leadertest.World, node string) {
	w.T.Helper()
	if c := w.ReadyCondition(node); c.Reason != object.ReasonNodeLost {
		w.T.Fatalf("the Ready condition of %s is %s (%s), want %s", node, c.Status, c.Reason, object.ReasonNodeLost)
	}
}

func wantUnchanged(w *leadertest.World, before *corev1.Pod) {
	w.T.Helper()
	if diff := cmp.Diff(before, w.OnlyPod()); diff != "" {
		w.T.Fatalf("the Pod has changed (-before +after):\n%s", diff)
	}
}

// wantGivenUp checks that the leader no longer counts on the Pod of the app "db" on n3.
func wantGivenUp(w *leadertest.World) {
	w.T.Helper()
	if ready := w.ReadyPods("db"); ready != 0 || showsWait(w, "n3") {
		w.T.Fatalf("%d Pods are ready, and the throttles are %v; want the wait to be over", ready, w.Leader().Throttles())
	}
}

func TestShortInterruptionKeepsPods(t *testing.T) {
	forEachWaitingWorkload(t, func(w *leadertest.World) {
		before := w.OnlyPod()
		w.PowerOff("n3")
		w.Sleep(1500 * time.Millisecond)
		wantLost(w, "n3")

		w.CloseStreams("n3")
		w.AnswerProbes("n3")
		w.Sleep(3 * time.Second) // TCP backs off
		wantLost(w, "n3")
		if !showsWait(w, "n3") {
			w.T.Errorf("the throttles are %v, want the wait for n3", w.Leader().Throttles())
		}

		w.Restore("n3")
		w.Sleep(time.Second)
		if c := w.ReadyCondition("n3"); c.Status != corev1.ConditionTrue || showsWait(w, "n3") {
			w.T.Errorf("n3 is %s (%s) with the throttles %v, want it ready and no wait", c.Status, c.Reason, w.Leader().Throttles())
		}
		w.Advance(2 * time.Minute)
		wantUnchanged(w, before)
	})
}

func TestWaitForLostNodeEndsOnTime(t *testing.T) {
	forEachWaitingWorkload(t, func(w *leadertest.World) {
		before := w.OnlyPod()
		w.PowerOff("n3")
		w.Sleep(endOfWait - time.Millisecond)
		wantLost(w, "n3")
		wantUnchanged(w, before)

		w.Sleep(20 * time.Millisecond)
		wantGivenUp(w)
	})
}

func TestOtherPodsDoNotWaitForLostNode(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		runOnlyOn(w, "n3", func() {
			waitingWorkloads["a Deployment with a volume"](w)
			w.Deploy("web", 2, "web:v1")
		})

		w.PowerOff("n3")
		w.Sleep(time.Second)
		if web, db := w.AppPodsByNode("web"), w.AppPodsByNode("db"); web["n1"]+web["n2"] != 2 || db["n3"] != 1 {
			t.Errorf("web is on %v and db on %v, want only db to stay on n3", web, db)
		}
	})
}

func TestNodeWithOpenStreamIsReadySoonAfterInterruption(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		runOnlyOn(w, "n3", func() { waitingWorkloads["a Deployment with a volume"](w) })
		w.PowerOff("n3")
		w.Sleep(1500 * time.Millisecond)
		wantLost(w, "n3")

		w.AnswerProbes("n3")
		w.Sleep(200 * time.Millisecond)
		if c := w.ReadyCondition("n3"); c.Status != corev1.ConditionTrue {
			t.Errorf("200 ms after the interruption, n3 is %s (%s), want it ready", c.Status, c.Reason)
		}
	})
}

func TestWaitEndsIfNodeDoesNotStayBack(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		then         func(*leadertest.World)
		stays, until time.Duration // from then
	}{
		"it never connects":    {func(*leadertest.World) {}, 7 * time.Second, 8 * time.Second},
		"its agent has exited": {func(w *leadertest.World) { w.CrashAgent("n3") }, 7 * time.Second, 8 * time.Second},
		"it fails again":       {func(w *leadertest.World) { w.PowerOff("n3") }, 1500 * time.Millisecond, controller.ReturnWait + 20*time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				runOnlyOn(w, "n3", func() { waitingWorkloads["a Deployment with a volume"](w) })
				before := w.OnlyPod()
				w.PowerOff("n3")
				w.Sleep(1500 * time.Millisecond)
				w.CloseStreams("n3")
				w.AnswerProbes("n3")
				w.Sleep(time.Second)

				tt.then(w)
				w.Sleep(tt.stays)
				wantUnchanged(w, before)
				w.Sleep(tt.until - tt.stays)
				wantGivenUp(w)
			})
		})
	}
}

func TestRemovedNodeIsNotAwaited(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		runOnlyOn(w, "n3", func() { waitingWorkloads["a Deployment with a volume"](w) })
		w.PowerOff("n3")
		w.Sleep(time.Second)
		wantLost(w, "n3")

		w.Delete(state.Key{Kind: object.KindNode, Name: "n3"})
		w.Sleep(200 * time.Millisecond)
		wantGivenUp(w)
	})
}
