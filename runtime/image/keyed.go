package image

import (
	"context"
	"sync"
)

// keyedMutex is a set of mutexes, one per key. It is used to avoid duplicate work: a caller that
// had to wait checks whether the work is already done.
type keyedMutex struct {
	mu   sync.Mutex
	held map[string]chan struct{}
}

// lock acquires the mutex for key, or returns the error of ctx.
func (k *keyedMutex) lock(ctx context.Context, key string) (unlock func(), err error) {
	for {
		k.mu.Lock()
		released, busy := k.held[key]
		if !busy {
			done := make(chan struct{})
			if k.held == nil {
				k.held = make(map[string]chan struct{})
			}
			k.held[key] = done
			k.mu.Unlock()
			return func() {
				k.mu.Lock()
				delete(k.held, key)
				k.mu.Unlock()
				close(done)
			}, nil
		}
		k.mu.Unlock()
		select {
		case <-released:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}
