// Package controller provides what the leader's controllers share: the run loop, the lock that
// serializes planning and writing (see Term.TakeTurn), transactions, Pod updates and Events.
package controller

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/reconcile"
	"github.com/skein-dev/skein/consensus/state"
)

// ResyncEvery is the default interval at which all keys are reconciled, even if nothing has
// changed.
const ResyncEvery = 5 * time.Minute

// A Controller reconciles the objects that its keys identify.
type Controller struct {
	Name    string
	Watches cache.Watches               // enqueue the keys that a change affects
	Queue   *reconcile.Queue[state.Key] // keys to reconcile
	// Reconcile must be idempotent. Its result determines when the key is requeued; see
	// reconcile.Queue.
	Reconcile func(ctx context.Context, key state.Key) error
	// Keys returns the keys to reconcile at startup and on every resync. If nil, only Everything is
	// reconciled.
	Keys   func() []state.Key
	Resync time.Duration
}

// Everything is the only key of a controller that reconciles all its objects at once.
var Everything state.Key

func NewQueue() *reconcile.Queue[state.Key] { return reconcile.NewQueue[state.Key]() }

// Run reconciles until ctx is canceled.
func (c *Controller) Run(ctx context.Context, log *slog.Logger) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { c.Queue.Run(ctx, c.Name, log, c.Reconcile) })
	ticker := time.NewTicker(c.Resync)
	defer ticker.Stop()
	for {
		keys := []state.Key{Everything}
		if c.Keys != nil {
			keys = c.Keys()
		}
		for _, key := range keys {
			c.Queue.Add(key)
		}
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}
