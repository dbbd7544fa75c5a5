package nodehealth_test

import (
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/lease"
	"github.com/skein-dev/skein/agent/object"
)

// away makes the exclusive Pod run on a machine that can be cut off.
func away(w *leadertest.World) *corev1.Pod {
	w.T.Helper()
	w.Deploy("writer", 1, "writer:v1", leadertest.Exclusive, func(d *appsv1.Deployment) {
		d.Spec.Template.Spec.NodeSelector = nil
	})
	w.Settle()
	for n := 2; w.OnlyPod().Spec.NodeName == w.Self; n++ {
		w.Deploy("writer", 1, "writer:v"+string(rune('0'+n)), leadertest.Exclusive)
		w.Settle()
	}
	return w.OnlyPod()
}

func grant(w *leadertest.World, p *corev1.Pod) {
	w.T.Helper()
	got, err := w.Leader().Lease(w.Ctx, p.Spec.NodeName, []string{string(p.UID), "nobody's"})
	if err != nil || len(got) != 1 || got[0] != string(p.UID) {
		w.T.Fatalf("granted %v, %v; want %s alone", got, err, p.UID)
	}
}

// awaitReplacement waits for another Pod to take the place of an old one, and fails if there
// are ever two.
func awaitReplacement(w *leadertest.World, old *corev1.Pod, within time.Duration) time.Duration {
	w.T.Helper()
	for begin := time.Now(); time.Since(begin) < within; time.Sleep(10 * time.Millisecond) {
		synctest.Wait()
		if p := w.Pods(); len(p) > 1 {
			w.T.Fatalf("%d Pods after %v", len(p), time.Since(begin))
		} else if len(p) == 1 && p[0].UID != old.UID {
			return time.Since(begin)
		}
	}
	w.T.Fatalf("nothing took its place in %v", within)
	return 0
}

func TestAnExclusivePodIsReplacedWhenItsLeaseHasRunOut(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := away(w)
		time.Sleep(lease.Wait) // this leader's own first wait
		grant(w, p)
		w.PowerOff(p.Spec.NodeName)
		time.Sleep(5 * time.Second)
		held := w.OnlyPod()
		if held.UID != p.UID || held.DeletionTimestamp == nil || held.Status.Reason != object.ReasonLeaseHeld {
			t.Errorf("after 5 s: %s, deleted %v, %q: want it held for its lease", held.UID, held.DeletionTimestamp, held.Status.Reason)
		}
		if took := awaitReplacement(w, p, time.Minute) + 5*time.Second; took < lease.Wait || took > lease.Wait+time.Second {
			t.Errorf("replaced %v after its last lease, want %v", took, lease.Wait)
		}
		if got, err := w.Leader().Lease(w.Ctx, p.Spec.NodeName, []string{string(p.UID)}); len(got) > 0 {
			t.Errorf("granted again after it was given away: %v, %v", got, err)
		}
	})
}

func TestANewLeaderWaitsForLeasesThatItDoesNotKnow(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := away(w)
		time.Sleep(lease.Wait)
		grant(w, p)
		w.PowerOff(p.Spec.NodeName)
		time.Sleep(6 * time.Second)
		w.StopLeader()
		w.StartLeader()
		if took := awaitReplacement(w, p, time.Minute); took < lease.Wait || took > lease.Wait+3*time.Second {
			t.Errorf("a new leader replaced it after %v, want %v", took, lease.Wait)
		}
	})
}

func TestNoLeaseWithoutAQuorum(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := away(w)
		w.SetQuorum(false)
		if got, err := w.Leader().Lease(w.Ctx, p.Spec.NodeName, []string{string(p.UID)}); err == nil {
			t.Errorf("granted %v, though no quorum follows", got)
		}
		w.SetQuorum(true)
		if got, err := w.Leader().Lease(w.Ctx, w.Self, []string{string(p.UID)}); err != nil || len(got) > 0 {
			t.Errorf("another node was granted %v, %v", got, err)
		}
	})
}

func TestAnExclusivePodIsRolledOutOnlyWhenTheOldOneIsGone(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := away(w)
		w.Deploy("writer", 1, "writer:new", leadertest.Exclusive)
		if took := awaitReplacement(w, p, 10*time.Second); took < 200*time.Millisecond {
			t.Errorf("replaced after %v, before its machine could say that it was gone", took)
		}
		// Made again under its name, a Deployment is in the same slot.
		p = w.OnlyPod()
		w.Delete(leadertest.DeploymentKey("writer"))
		d := "writer"
		w.Deploy(d, 1, "writer:other", leadertest.Exclusive, func(d *appsv1.Deployment) { d.UID = "deploy-again" })
		awaitReplacement(w, p, 10*time.Second)
	})
}

// An agent that stands still, or is gone, tells nobody that its keeper has killed the
// Pod. Its node has 30 s to come back, the Pod does not need them.
func TestAnExclusivePodOfAnAgentThatIsGoneIsReplacedWithItsLease(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := away(w)
		time.Sleep(lease.Wait)
		grant(w, p)
		w.CrashAgent(p.Spec.NodeName)
		if took := awaitReplacement(w, p, time.Minute); took < lease.Wait || took > lease.Wait+2*time.Second {
			t.Errorf("replaced %v after its last lease, want %v", took, lease.Wait)
		}
	})
}

func TestAnExclusivePodOfAnAgentThatStartsAgainStays(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := away(w)
		time.Sleep(lease.Wait)
		grant(w, p)
		w.CrashAgent(p.Spec.NodeName)
		time.Sleep(5 * time.Second)
		w.StartAgent(p.Spec.NodeName)
		time.Sleep(30 * time.Second)
		if w.OnlyPod().UID != p.UID {
			t.Error("it was replaced")
		}
	})
}

// A node that cannot keep a lease asks for none, and its Pod is killed.
func TestAnExclusivePodThatGetsNoLeaseOnAWellNodeIsReplaced(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := away(w)
		time.Sleep(lease.Wait)
		w.StopRenewingLeases(p.Spec.NodeName)
		grant(w, p)
		if took := awaitReplacement(w, p, time.Minute); took < lease.Wait || took > lease.Wait+11*time.Second {
			t.Errorf("replaced %v after its last lease, want %v", took, lease.Wait)
		}
	})
}

// Its node says so, and does not get it to run again: a disk may refuse whatever a
// start has to write.
func TestAnExclusivePodThatEndedWithItsLeaseIsReplaced(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := away(w)
		time.Sleep(lease.Wait)
		w.StopRenewingLeases(p.Spec.NodeName)
		grant(w, p)
		p.Status.Conditions = nil
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", State: corev1.ContainerState{
			Terminated: &corev1.ContainerStateTerminated{ExitCode: 137, Reason: object.ReasonLeaseLost},
		}}}
		w.Put(p)
		if took := awaitReplacement(w, p, time.Minute); took < lease.Wait || took > lease.Wait+11*time.Second {
			t.Errorf("replaced %v after its last lease, want %v", took, lease.Wait)
		}
	})
}
