package runc

import "sync"

// keyedMutex holds a read-write lock for each key that is in use.
type keyedMutex[K comparable] struct {
	mu    sync.Mutex
	locks map[K]*refCountedLock
}

type refCountedLock struct {
	sync.RWMutex
	refs int
}

// lock locks key exclusively and returns the unlock function.
func (k *keyedMutex[K]) lock(key K) func() {
	c := k.acquire(key)
	c.Lock()
	return func() { c.Unlock(); k.release(key, c) }
}

// rlock locks key for reading and returns the unlock function.
func (k *keyedMutex[K]) rlock(key K) func() {
	c := k.acquire(key)
	c.RLock()
	return func() { c.RUnlock(); k.release(key, c) }
}

func (k *keyedMutex[K]) acquire(key K) *refCountedLock {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.locks == nil {
		k.locks = map[K]*refCountedLock{}
	}
	c := k.locks[key]
	if c == nil {
		c = &refCountedLock{}
		k.locks[key] = c
	}
	c.refs++
	return c
}

func (k *keyedMutex[K]) release(key K, c *refCountedLock) {
	k.mu.Lock()
	defer k.mu.Unlock()
	c.refs--
	if c.refs == 0 {
		delete(k.locks, key)
	}
}
