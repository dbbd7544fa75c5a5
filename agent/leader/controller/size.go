package controller

import (
	"github.com/skein-dev/skein/consensus"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// What one transaction does to Pods. More follow in the next, so that no other controller waits long
// for its turn, and so that it fits into the log: a Pod is written whole, whatever has changed.
const (
	// MaxPods is how many it makes, and how many it removes.
	MaxPods = 256
	// MaxPodBytes is how large either may be together, unless it is one alone.
	MaxPodBytes = consensus.MaxTxnBytes / 4
)

// PodsAtOnce is how many Pods of a workload one transaction makes, and how many it removes. A new one
// is about as large as the workload, which has its template. The cache is locked.
func (t *Term) PodsAtOnce(workload *state.Row) int {
	largest := len(workload.Body)
	for _, p := range t.Cache.ByOwner[workload.UID] {
		largest = max(largest, p.Size)
	}
	return min(MaxPods, max(1, MaxPodBytes/max(largest, 1)))
}

// Full tells whether a transaction takes no further Pod.
func Full(ops []*logv1.Op) bool { return len(ops) >= MaxPods || Bytes(ops) >= MaxPodBytes }

// Bytes is the size of the objects that ops write.
func Bytes(ops []*logv1.Op) (n int) {
	for _, op := range ops {
		n += len(op.GetPut().GetBody())
	}
	return n
}
