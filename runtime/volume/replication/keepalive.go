package replication

import (
	"context"
	"sync"
	"time"
)

// keepaliveInterval is how often a long-running operation signals that it is still making progress.
const keepaliveInterval = 5 * time.Second

type keepaliveKey struct{}

// withKeepalive returns a context that makes checkpoint call send once per keepaliveInterval. Calls
// to send do not overlap.
func withKeepalive(ctx context.Context, send func()) context.Context {
	var mu sync.Mutex
	last := time.Now()
	return context.WithValue(ctx, keepaliveKey{}, func() {
		if !mu.TryLock() {
			return // another goroutine is sending
		}
		defer mu.Unlock()
		if time.Since(last) >= keepaliveInterval {
			send()
			last = time.Now()
		}
	})
}

// checkpoint is called after each unit of work. It sends a keepalive if one is due, and returns an
// error once ctx is done.
func checkpoint(ctx context.Context) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if send, ok := ctx.Value(keepaliveKey{}).(func()); ok {
		send()
	}
	return nil
}
