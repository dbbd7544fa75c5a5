package node

import (
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/runtime/container"
)

// syncTimeout is how long a restarted agent waits for its local state to sync. After that, it
// starts the Pods that the local state assigns to this node. Those Pods may run elsewhere by now,
// but a node without a leader must not wait forever.
const syncTimeout = 3 * time.Second

// leaderRetry is how often a Pod that is waiting for a leader checks for one.
const leaderRetry = time.Second

// reasonWaitingForLeader is the waiting reason of a container that must not start until the node
// has synced with a leader; see [Node.mayStart].
const reasonWaitingForLeader = "WaitingForLeader"

// mayStart returns the earliest time at which the Pod's containers may start, or the zero time if
// they may start now. It does not affect containers that are already running.
//
// In two cases, a Pod waits until the node reaches a leader, however long that takes, and why is
// the message for the user:
//   - The Pod's volume has a replica on another node. If the volume has failed over, writes on
//     this node would be lost.
//   - The Pod has no containers, and this node is running a Pod that is newer than the local
//     state. The newer Pod may be its replacement.
func (n *Node) mayStart(pod *corev1.Pod, now time.Time) (at time.Time, why string) {
	if at := n.started.Add(syncTimeout); !n.cfg.Replica.Synced() && now.Before(at) {
		return at, ""
	}
	if n.cfg.Replica.SyncedWithLeader() {
		return time.Time{}, ""
	}
	if claim := n.replicatedClaim(pod); claim != "" {
		return now.Add(leaderRetry), "this node has not reached a leader since it started, and persistentvolumeclaim " + claim + " may have failed over to a replica on another node"
	}
	if len(n.statuses(pod.UID)) == 0 && n.runsNewerPod() {
		return now.Add(leaderRetry), "this node has not reached a leader since it started, and its cluster state is older than " +
			"its running containers; the Pod may have been replaced"
	}
	return time.Time{}, ""
}

// runsNewerPod reports whether a running Pod is missing from the local state because that state is
// too old.
func (n *Node) runsNewerPod() bool {
	n.mu.Lock()
	var running []types.UID
	for uid, statuses := range n.containers {
		if slices.ContainsFunc(statuses, func(s container.Status) bool { return s.State == container.Running }) {
			running = append(running, types.UID(uid))
		}
	}
	n.mu.Unlock()
	return slices.ContainsFunc(running, func(uid types.UID) bool {
		pod, err := n.pod(uid)
		return err == nil && pod == nil && n.stateIsStale(uid)
	})
}

// replicatedClaim returns the name of one of the Pod's claims whose data is also on another node,
// according to the local state. It returns "" if there is none.
func (n *Node) replicatedClaim(pod *corev1.Pod) string {
	assigned, err := object.VolumeAssignmentOf(n.cfg.Replica.Store(), n.cfg.Name)
	if err != nil {
		return ""
	}
	for i := range pod.Spec.Volumes {
		claim := pod.Spec.Volumes[i].PersistentVolumeClaim
		if claim == nil {
			continue
		}
		bound, err := core.PodVolumeOf(pod, claim.ClaimName)
		if err != nil || bound.Manual != nil {
			continue // a manually provisioned volume never moves
		}
		if v, ok := assigned.Volumes[bound.ID]; ok && (v.Owner != "" || len(v.Replicas) > 0 || v.Move != nil) {
			return claim.ClaimName
		}
	}
	return ""
}

// labelPodVersion is the container label that records the Pod version for which the container was
// started, as "<store ID>/<resourceVersion>".
const labelPodVersion = "seen"

func (n *Node) podVersion(pod *corev1.Pod) string {
	return n.cfg.Replica.Store().StoreID() + "/" + pod.ResourceVersion
}

// stateIsStale reports whether one of the Pod's containers was started for a Pod version that is
// newer than the local state. If so, the Pod's absence from the local state does not mean that the
// Pod was deleted. This can happen while there is no leader: a restarted agent may follow a voter
// that lags behind the voter it followed before.
func (n *Node) stateIsStale(uid types.UID) bool {
	store := n.cfg.Replica.Store()
	return slices.ContainsFunc(n.statuses(uid), func(s container.Status) bool {
		id, text, _ := strings.Cut(s.Labels[labelPodVersion], "/")
		version, err := strconv.ParseUint(text, 10, 64)
		return err == nil && id == store.StoreID() && version > store.Index()
	})
}
