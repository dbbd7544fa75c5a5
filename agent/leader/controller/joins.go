package controller

import (
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

// A controller reacts to a join after joinDelay for every nodesPerDelay nodes in the cluster.
const (
	joinDelay     = 20 * time.Millisecond
	nodesPerDelay = 100
)

// EnqueueForNode queues Everything after a change of a Node, for a controller that visits all nodes
// in each pass. A join changes its Node several times, so in a large cluster, the passes for joins
// are batched. The delay grows with the cost of a pass, which keeps their share of the CPU constant.
// The caller holds the cache's lock.
func (t *Term) EnqueueForNode(queue *reconcile.Queue[state.Key], old, cur *cache.Node) {
	delay := time.Duration(len(t.Cache.Nodes)/nodesPerDelay) * joinDelay
	joining := cur != nil && (old == nil || old.Reason == core.ReasonJoining)
	if joining && delay > 0 {
		queue.AddAfter(Everything, delay)
		return
	}
	queue.Add(Everything)
}
