package controller

import (
	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// Limits on the Pods in one transaction. The limits keep other controllers from waiting long for
// their turn. They also keep the transaction within the Raft log's size limit, since Pods are
// always written in full. Remaining Pods go into the next transaction.
const (
	// MaxPods limits the Pods created and, separately, the Pods removed.
	MaxPods = 256
	// MaxPodBytes limits the total size of the Pods created and, separately, of the Pods removed. A
	// single Pod may exceed the limit.
	MaxPodBytes = consensus.MaxTxnBytes / 4
)

// One step of a rollout writes the workload, its Revisions, and batches of Pods. Each of these
// objects contains the template.
const (
	stepObjects = 4                               // the workload and three Revisions: new, last healthy and previous
	stepBatches = 3                               // new Pods, restored Pods of the last healthy Revision, and removed Pods
	stepBytes   = consensus.MaxTxnBytes - 128<<10 // the rest is for keys, indexes and statuses
)

// PodsAtOnce returns how many Pods of a workload one transaction may create, and how many it may
// remove. The caller holds the cache's lock.
func (t *Term) PodsAtOnce(workload *state.Row) int {
	return PodsPerStep(LargestOf(len(workload.Body), t.Cache.ByOwner[workload.UID]), 0)
}

// LargestOf returns the size in bytes of the largest Pod, or size if that is larger.
func LargestOf(size int, pods cache.Pods) int {
	for _, p := range pods {
		size = max(size, p.Size)
	}
	return size
}

// PodsPerStep returns how many Pods of the given size fit into each batch of a rollout step that
// also writes extra bytes. The result is at least 1.
func PodsPerStep(size, extra int) int {
	batch := min(MaxPodBytes, (stepBytes-extra-stepObjects*size)/stepBatches)
	return min(MaxPods, max(1, batch/max(size, 1)))
}

// SpareBytes returns how many extra bytes fit into a rollout step with one Pod in each batch, if
// all objects have the given size.
func SpareBytes(size int) int { return max(0, stepBytes-(stepObjects+stepBatches)*size) }

// Full reports whether a transaction has no room for another Pod.
func Full(ops []*logv1.Op) bool { return len(ops) >= MaxPods || Bytes(ops) >= MaxPodBytes }

// Bytes returns the total size of the objects that ops write.
func Bytes(ops []*logv1.Op) (n int) {
	for _, op := range ops {
		n += len(op.GetPut().GetBody())
	}
	return n
}
