package controller

import (
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/consensus/state"
)

// ReturnWait is how long after a lost node's last heartbeat the leader waits for the node to return.
//
// The wait hardly delays a failover, because a mirror that takes over waits until 2.2 s after its
// last grant of a lease. That grant is up to 250 ms older than the failure, and the heartbeat up to
// 150 ms, so both waits end at about the same time. Safety does not depend on this wait.
const ReturnWait = 2100 * time.Millisecond

// Returns records the lost nodes that the leader still waits for, because their network may only be
// interrupted. Controllers leave the volumes of such a node in place. The zero value waits for no
// node.
//
// A wait begins before the node's loss is committed, and ends while the turn is held. A controller
// that holds the turn therefore never sees a lost node too early.
type Returns struct {
	mu       sync.Mutex
	waits    map[string]int // by node; a node can be lost again before its earlier wait has ended
	deferred map[*reconcile.Queue[state.Key]]bool
}

// Begin starts a wait for a node. The caller must call End later.
func (r *Returns) Begin(node string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.waits == nil {
		r.waits = map[string]int{}
		r.deferred = map[*reconcile.Queue[state.Key]]bool{}
	}
	r.waits[node]++
}

// End ends a wait for a node, and wakes the controllers that have deferred work. The caller holds
// the turn.
func (r *Returns) End(node string) {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.waits[node]--
	if r.waits[node] == 0 {
		delete(r.waits, node)
	}

	for queue := range r.deferred {
		queue.Add(Everything)
	}
	clear(r.deferred)
}

// Pending reports whether the leader waits for a node. The node may have returned already.
func (r *Returns) Pending(node string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	return r.waits[node] > 0
}

// Defer is like Pending. If it returns true, Everything is added to queue when a wait ends.
func (r *Returns) Defer(node string, queue *reconcile.Queue[state.Key]) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	if r.waits[node] == 0 {
		return false
	}
	r.deferred[queue] = true
	return true
}
