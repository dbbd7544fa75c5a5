// Package controller owns what the leader's controllers have in common: how one runs,
// the turn to plan and write, transactions, changes to Pods, and Events. What to write
// it leaves to each of them.
package controller

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/reconcile"
	"github.com/skein-dev/skein/consensus/state"
)

// ResyncEvery is how often all is looked at, changed or not.
const ResyncEvery = 5 * time.Minute

// A Controller makes what its keys name what it should be.
type Controller struct {
	Name    string
	Watches cache.Watches               // add to queue what a change concerns
	Queue   *reconcile.Queue[state.Key] // of what to reconcile
	// Reconcile may be repeated. What it returns decides when the key is looked at again,
	// see reconcile.Queue.
	Reconcile func(ctx context.Context, key state.Key) error
	// Keys are looked at first and every resync, changed or not. nil: the zero key
	// alone, of a controller that looks at everything at once.
	Keys   func() []state.Key
	Resync time.Duration
}

// Everything is the key of a controller that looks at everything at once.
var Everything state.Key

func NewQueue() *reconcile.Queue[state.Key] { return reconcile.NewQueue[state.Key]() }

// Run reconciles until ctx ends.
func (c *Controller) Run(ctx context.Context, log *slog.Logger) {
	var work sync.WaitGroup
	defer work.Wait()
	work.Go(func() { c.Queue.Run(ctx, c.Name, log, c.Reconcile) })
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
