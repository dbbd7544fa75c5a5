// Package keylock provides mutual exclusion on sets of keys.
package keylock

import (
	"context"
	"sync"
)

// A Set holds the locked keys. The zero value is ready to use.
type Set struct {
	mu   sync.Mutex
	held map[string]chan struct{} // closed on unlock
}

// Lock waits until all keys are free, and locks them at once, so overlapping calls cannot deadlock.
// unlock may be called more than once.
func (s *Set) Lock(ctx context.Context, keys []string) (unlock func(), err error) {
	released := make(chan struct{})
	for busy := s.tryLock(keys, released); busy != nil; busy = s.tryLock(keys, released) {
		select {
		case <-busy:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
	return sync.OnceFunc(func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, key := range keys {
			delete(s.held, key)
		}
		close(released)
	}), nil
}

// tryLock locks all keys and returns nil. If a key is already locked, it locks nothing and returns
// a channel that is closed when that key is released.
func (s *Set) tryLock(keys []string, released chan struct{}) <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, key := range keys {
		if busy := s.held[key]; busy != nil {
			return busy
		}
	}
	if s.held == nil {
		s.held = map[string]chan struct{}{}
	}
	for _, key := range keys {
		s.held[key] = released
	}
	return nil
}
