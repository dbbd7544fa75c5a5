package nodehealth_test

import (
	"testing"
	"testing/synctest"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

// deployOffLeader runs an exclusive Pod on a node other than the leader, so that the node can be
// cut off.
func deployOffLeader(w *leadertest.World) *corev1.Pod {
	w.T.Helper()
	w.EditNode(w.Self, func(n *corev1.Node) { n.Spec.Unschedulable = true })
	w.Settle()
	w.Deploy("writer", 1, "writer:v1", leadertest.Exclusive)
	w.Settle()
	w.EditNode(w.Self, func(n *corev1.Node) { n.Spec.Unschedulable = false })
	w.Settle()
	return w.OnlyPod()
}

func grant(w *leadertest.World, p *corev1.Pod) {
	w.T.Helper()
	got, err := w.Leader().Lease(w.Ctx, p.Spec.NodeName, []string{string(p.UID), "unknown"})
	if err != nil || len(got) != 1 || got[0] != string(p.UID) {
		w.T.Fatalf("Lease() = %v, %v; want only %s", got, err, p.UID)
	}
}

// awaitReplacement waits until old is replaced. It fails the test if two Pods ever exist at once.
func awaitReplacement(w *leadertest.World, old *corev1.Pod, timeout time.Duration) time.Duration {
	w.T.Helper()
	for start := time.Now(); time.Since(start) < timeout; time.Sleep(10 * time.Millisecond) {
		synctest.Wait()
		if p := w.Pods(); len(p) > 1 {
			w.T.Fatalf("got %d Pods after %v, want at most 1", len(p), time.Since(start))
		} else if len(p) == 1 && p[0].UID != old.UID {
			return time.Since(start)
		}
	}
	w.T.Fatalf("Pod was not replaced within %v", timeout)
	return 0
}

func TestExclusivePodReplacedAfterLeaseExpiry(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := deployOffLeader(w)
		time.Sleep(lease.Wait) // a new leader first waits for the leases of earlier terms to expire
		grant(w, p)
		w.PowerOff(p.Spec.NodeName)
		time.Sleep(5 * time.Second)
		held := w.OnlyPod()
		if held.UID != p.UID || held.DeletionTimestamp == nil || held.Status.Reason != object.ReasonLeaseHeld {
			t.Errorf("after 5 s: got Pod %s with deletion time %v and reason %q, want the old Pod terminating "+
				"and waiting for its lease to expire", held.UID, held.DeletionTimestamp, held.Status.Reason)
		}
		if took := awaitReplacement(w, p, time.Minute) + 5*time.Second; took < lease.Wait || took > lease.Wait+time.Second {
			t.Errorf("the Pod was replaced %v after its last lease, want %v", took, lease.Wait)
		}
		if got, err := w.Leader().Lease(w.Ctx, p.Spec.NodeName, []string{string(p.UID)}); len(got) > 0 {
			t.Errorf("lease granted after the Pod was replaced: %v, %v", got, err)
		}
	})
}

func TestNewLeaderWaitsForEarlierLeases(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := deployOffLeader(w)
		time.Sleep(lease.Wait)
		grant(w, p)
		w.PowerOff(p.Spec.NodeName)
		time.Sleep(6 * time.Second)
		w.StopLeader()
		w.StartLeader()
		if took := awaitReplacement(w, p, time.Minute); took < lease.Wait || took > lease.Wait+3*time.Second {
			t.Errorf("the new leader replaced the Pod after %v, want %v", took, lease.Wait)
		}
	})
}

func TestLeaseRequiresQuorum(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := deployOffLeader(w)
		w.SetQuorum(false)
		if got, err := w.Leader().Lease(w.Ctx, p.Spec.NodeName, []string{string(p.UID)}); err == nil {
			t.Errorf("Lease() granted %v without a quorum, want an error", got)
		}
		w.SetQuorum(true)
		if got, err := w.Leader().Lease(w.Ctx, w.Self, []string{string(p.UID)}); err != nil || len(got) > 0 {
			t.Errorf("Lease() for another node's Pod = %v, %v; want no leases and no error", got, err)
		}
	})
}

func TestExclusiveRolloutWaitsForOldPod(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := deployOffLeader(w)
		w.Deploy("writer", 1, "writer:new", leadertest.Exclusive)
		if took := awaitReplacement(w, p, 10*time.Second); took < 200*time.Millisecond {
			t.Errorf("the Pod was replaced after %v, before its node could confirm that the Pod had stopped", took)
		}
		// A Deployment that is recreated under the same name must also wait for the old Pod.
		p = w.OnlyPod()
		w.Delete(leadertest.DeploymentKey("writer"))
		d := "writer"
		w.Deploy(d, 1, "writer:other", leadertest.Exclusive, func(d *appsv1.Deployment) { d.UID = "deploy-again" })
		awaitReplacement(w, p, 10*time.Second)
	})
}

// An agent that is hung or has exited cannot report that the shim killed the Pod. The Pod is
// replaced when its lease expires, without waiting for the node's 30 s grace period.
func TestExclusivePodReplacedAfterAgentCrash(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := deployOffLeader(w)
		time.Sleep(lease.Wait)
		grant(w, p)
		w.CrashAgent(p.Spec.NodeName)
		if took := awaitReplacement(w, p, time.Minute); took < lease.Wait || took > lease.Wait+2*time.Second {
			t.Errorf("the Pod was replaced %v after its last lease, want %v", took, lease.Wait)
		}
	})
}

func TestExclusivePodSurvivesAgentRestart(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := deployOffLeader(w)
		time.Sleep(lease.Wait)
		grant(w, p)
		w.CrashAgent(p.Spec.NodeName)
		time.Sleep(5 * time.Second)
		w.StartAgent(p.Spec.NodeName)
		time.Sleep(30 * time.Second)
		if w.OnlyPod().UID != p.UID {
			t.Error("Pod was replaced")
		}
	})
}

// A node that is unable to stop a Pod when its lease expires does not request the lease. The Pod
// must be replaced although the node is healthy.
func TestPodWithExpiredLeaseOnHealthyNodeIsReplaced(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := deployOffLeader(w)
		time.Sleep(lease.Wait)
		w.StopRenewingLeases(p.Spec.NodeName)
		grant(w, p)
		if took := awaitReplacement(w, p, time.Minute); took < lease.Wait || took > lease.Wait+11*time.Second {
			t.Errorf("the Pod was replaced %v after its last lease, want %v", took, lease.Wait)
		}
	})
}

// The node reports the lost lease but cannot restart the Pod, for example because the node's disk
// rejects writes.
func TestPodKilledByLeaseLossIsReplaced(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		p := deployOffLeader(w)
		time.Sleep(lease.Wait)
		w.StopRenewingLeases(p.Spec.NodeName)
		grant(w, p)
		p.Status.Conditions = nil
		p.Status.ContainerStatuses = []corev1.ContainerStatus{{Name: "main", State: corev1.ContainerState{
			Terminated: &corev1.ContainerStateTerminated{ExitCode: 137, Reason: object.ReasonLeaseLost},
		}}}
		w.Put(p)
		if took := awaitReplacement(w, p, time.Minute); took < lease.Wait || took > lease.Wait+11*time.Second {
			t.Errorf("the Pod was replaced %v after its last lease, want %v", took, lease.Wait)
		}
	})
}
