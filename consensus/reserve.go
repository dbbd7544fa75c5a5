package consensus

import (
	"context"
	"sync"
	"time"

	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// maxReservation limits how long a reservation delays other writers.
const maxReservation = time.Second

// Reservations give an urgent writer precedence over others. Without one, a client that rewrites a
// row in a loop can make every transaction that depends on the row conflict. Reservations affect
// only the order of proposals, so transactions still need their preconditions.
//
// The zero value has no reservations.
type Reservations struct {
	mu    sync.Mutex
	byKey map[state.Key]*reservation
}

type reservation struct{ ended chan struct{} }

// Reserve delays writes to keys until release is called, or for at most a second. Writes that use
// the returned context are exempt, and writes that were already proposed may still be applied. A
// key that is already reserved stays with its current holder.
func (r *Reservations) Reserve(ctx context.Context, keys []state.Key) (exempt context.Context, release func()) {
	held := &reservation{ended: make(chan struct{})}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byKey == nil {
		r.byKey = map[state.Key]*reservation{}
	}
	for _, key := range keys {
		if r.byKey[key] == nil {
			r.byKey[key] = held
		}
	}
	end := sync.OnceFunc(func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, key := range keys {
			if r.byKey[key] == held {
				delete(r.byKey, key)
			}
		}
		close(held.ended)
	})
	timer := time.AfterFunc(maxReservation, end)
	return context.WithValue(ctx, held, true), func() {
		timer.Stop()
		end()
	}
}

// Await blocks until txn writes no key that another writer has reserved.
func (r *Reservations) Await(ctx context.Context, txn *logv1.Txn) error {
	for {
		held := r.blocker(ctx, txn)
		if held == nil {
			return nil
		}
		select {
		case <-held.ended:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (r *Reservations) blocker(ctx context.Context, txn *logv1.Txn) *reservation {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, op := range txn.GetOps() {
		if held := r.byKey[state.KeyOf(op.GetKey())]; held != nil && !op.GetCheck() && ctx.Value(held) == nil {
			return held
		}
	}
	return nil
}

// Reserve delays other callers' commits that write one of the keys; see [Reservations.Reserve].
func (n *Node) Reserve(ctx context.Context, keys []state.Key) (exempt context.Context, release func()) {
	return n.reserved.Reserve(ctx, keys)
}
