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

// alonePatience is how long a machine that comes back waits for word of what it
// is to run now, before it starts what it ran when it was last told. Its Pods may
// run elsewhere by now; and without a leader it must not wait for ever.
const alonePatience = 3 * time.Second

// leaderRetry is how often a Pod that waits for a leader looks whether one was heard.
const leaderRetry = time.Second

// reasonAlone is why a container waits whose data may have another owner by now.
const reasonAlone = "WaitingForLeader"

// mayStart is when containers of a Pod may be started at the earliest, the zero time
// if they may now. Those that run are adopted all the same. A Pod with data that another
// node has a copy of waits until a leader is heard, however long that takes: what it wrote
// would be lost if its work has gone on from that copy. So does one without containers where a newer
// Pod runs that may have replaced it. why says so then.
func (n *Node) mayStart(pod *corev1.Pod, now time.Time) (at time.Time, why string) {
	if at := n.started.Add(alonePatience); !n.cfg.Replica.Synced() && now.Before(at) {
		return at, ""
	}
	if n.cfg.Replica.Led() {
		return time.Time{}, ""
	}
	if claim := n.copiedClaim(pod); claim != "" {
		return now.Add(leaderRetry), "this node has reached no leader since it started, and the work on the data of persistentvolumeclaim " + claim + " may have gone on from a copy on another node"
	}
	if len(n.statuses(pod.UID)) == 0 && n.runsNewer() {
		return now.Add(leaderRetry), "this node has reached no leader since it started, and what runs here is newer than what it knows of the cluster: the Pod may have been replaced"
	}
	return time.Time{}, ""
}

// runsNewer tells whether a Pod runs here that this node's copy is too old to have.
func (n *Node) runsNewer() bool {
	n.mu.Lock()
	var running []types.UID
	for uid, have := range n.have {
		if slices.ContainsFunc(have, func(s container.Status) bool { return s.State == container.Running }) {
			running = append(running, types.UID(uid))
		}
	}
	n.mu.Unlock()
	return slices.ContainsFunc(running, func(uid types.UID) bool {
		pod, err := n.pod(uid)
		return err == nil && pod == nil && n.behind(uid)
	})
}

// copiedClaim names a claim of a Pod whose data is elsewhere, too, as far as this node
// was told; empty if there is none.
func (n *Node) copiedClaim(pod *corev1.Pod) string {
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
			continue // it has no data that moves
		}
		if v, here := assigned.Volumes[bound.ID]; here && (v.Owner != "" || len(v.Copies) > 0 || v.Move != nil) {
			return claim.ClaimName
		}
	}
	return ""
}

// labelSeen keeps with a container which version of its Pod it was started for, after the
// ID of the store that has it.
const labelSeen = "seen"

func (n *Node) seen(pod *corev1.Pod) string {
	return n.cfg.Replica.Store().StoreID() + "/" + pod.ResourceVersion
}

// behind tells whether this node's copy is older than a container of a Pod, so that it means
// nothing that the Pod is not in it: while nobody leads, an agent that has just started may
// follow a voter that has heard less than the one before it.
func (n *Node) behind(uid types.UID) bool {
	store := n.cfg.Replica.Store()
	return slices.ContainsFunc(n.statuses(uid), func(s container.Status) bool {
		id, text, _ := strings.Cut(s.Labels[labelSeen], "/")
		version, err := strconv.ParseUint(text, 10, 64)
		return err == nil && id == store.StoreID() && version > store.Index()
	})
}
