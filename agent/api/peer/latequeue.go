package peer

import (
	"sync"
	"time"
)

// A lateQueue releases lateBatch streams every lateInterval.
const (
	lateBatch    = 5
	lateInterval = 5 * time.Millisecond
)

// A lateQueue orders the streams that have changes of Nodes or Images to send. Every node follows
// these kinds, so each change makes all streams ready. If they all ran at once, Raft's heartbeats
// would wait behind them in the Go scheduler's queue, in a large cluster for longer than the
// leader's lease. A stream that waits also coalesces the further changes.
//
// Each interval starts when the previous one has ended, so an agent that is short of CPU sends less
// often instead of catching up. The zero value is ready to use.
type lateQueue struct {
	mu      sync.Mutex
	waiting []chan time.Time // a call of release is scheduled if and only if this is not empty
}

// forStream returns the function that one stream passes to [state.Store.FollowLate]. The stream
// keeps its place if a regular change interrupts its wait, so it never has more than one.
func (q *lateQueue) forStream() func() <-chan time.Time {
	var place <-chan time.Time
	return func() <-chan time.Time {
		select {
		case <-place:
			place = nil
		default:
		}

		if place == nil {
			place = q.add()
		}
		return place
	}
}

// add returns a channel that is closed when the caller may send.
func (q *lateQueue) add() <-chan time.Time {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.waiting) == 0 {
		time.AfterFunc(lateInterval, q.release)
	}

	place := make(chan time.Time)
	q.waiting = append(q.waiting, place)
	return place
}

func (q *lateQueue) release() {
	q.mu.Lock()
	defer q.mu.Unlock()
	n := min(lateBatch, len(q.waiting))
	for _, place := range q.waiting[:n] {
		close(place)
	}

	q.waiting = q.waiting[n:]
	if len(q.waiting) > 0 {
		time.AfterFunc(lateInterval, q.release)
	}
}
