package reconcile

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
)

// Queue is a deduplicating FIFO queue of keys to reconcile. Any number of goroutines may add keys;
// only one may take them.
type Queue[K comparable] struct {
	signal notify.Signal

	mu       sync.Mutex
	ready    []K
	queued   map[K]bool      // the set of keys in ready
	due      map[K]time.Time // when each delayed key becomes ready
	failures map[K]int       // consecutive failures by key
	stats    Stats
}

// Stats describes a queue's backlog and the work it has done.
type Stats struct {
	Ready      int // keys that are ready now
	Waiting    int // keys that are delayed
	Reconciled uint64
	Failed     uint64        // reconciles that failed, included in Reconciled
	Busy       time.Duration // total time spent reconciling
}

// NewQueue returns an empty queue.
func NewQueue[K comparable]() *Queue[K] {
	return &Queue[K]{signal: notify.New(), queued: map[K]bool{}, due: map[K]time.Time{}, failures: map[K]int{}}
}

// Add queues key for immediate reconciliation. A key that is backing off keeps its delay, however
// often it is added.
func (q *Queue[K]) Add(key K) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.queued[key] || q.failures[key] > 0 && !q.due[key].IsZero() {
		return
	}
	delete(q.due, key)
	q.queued[key] = true
	q.ready = append(q.ready, key)
	q.signal.Notify()
}

// AddAfter queues key after d. A call to Add in the meantime queues it earlier.
func (q *Queue[K]) AddAfter(key K, d time.Duration) {
	q.mu.Lock()
	defer q.mu.Unlock()
	at := time.Now().Add(d)
	if existing, delayed := q.due[key]; q.queued[key] || delayed && existing.Before(at) {
		return
	}
	q.due[key] = at
	q.signal.Notify()
}

// Retry queues a failed key after a backoff that doubles with each consecutive failure. It returns
// the number of consecutive failures.
func (q *Queue[K]) Retry(key K) (failures int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.queued[key] {
		delete(q.queued, key)
		q.ready = slices.DeleteFunc(q.ready, func(k K) bool { return k == key })
	}
	q.failures[key]++
	q.due[key] = time.Now().Add(backoff(q.failures[key]))
	q.signal.Notify()
	return q.failures[key]
}

// Forget resets the failure count of key.
func (q *Queue[K]) Forget(key K) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.failures, key)
}

// Take removes and returns up to n ready keys.
func (q *Queue[K]) Take(n int) []K {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	for key, at := range q.due {
		if !at.After(now) {
			delete(q.due, key)
			if !q.queued[key] {
				q.queued[key] = true
				q.ready = append(q.ready, key)
			}
		}
	}
	n = min(n, len(q.ready))
	taken := slices.Clone(q.ready[:n])
	q.ready = slices.Delete(q.ready, 0, n)
	for _, key := range taken {
		delete(q.queued, key)
	}
	return taken
}

// TakeOthers removes up to n ready keys, to be reconciled together with current. It omits current, which may
// have been added again since it was taken: a transaction must not have two plans for one key.
func (q *Queue[K]) TakeOthers(current K, n int) []K {
	return slices.DeleteFunc(q.Take(n), func(key K) bool { return key == current })
}

// Len returns the number of ready and delayed keys.
func (q *Queue[K]) Len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.ready) + len(q.due)
}

// Stats returns the current statistics.
func (q *Queue[K]) Stats() Stats {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.stats
	s.Ready = len(q.ready)
	s.Waiting = len(q.due)
	return s
}

func (q *Queue[K]) record(took time.Duration, failed bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.stats.Reconciled++
	q.stats.Busy += took
	if failed {
		q.stats.Failed++
	}
}

// Run reconciles keys one at a time until ctx is done. If reconcile returns the result of [After],
// the key is requeued after that delay. Any other error is a failure and is handled by Retry.
// Failures are logged under name; log may be nil.
func (q *Queue[K]) Run(ctx context.Context, name string, log *slog.Logger, reconcile func(context.Context, K) error) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for ctx.Err() == nil {
		keys := q.Take(1)
		if len(keys) == 0 {
			delay, delayed := q.next()
			if delayed {
				delay = max(delay, time.Nanosecond)
			}
			sleep(ctx, timer, delay, q.signal.C())
			continue
		}
		start := time.Now()
		err := reconcile(ctx, keys[0])
		requeue, isRequeue := err.(*requeueError) //nolint:errorlint // a requeue that is joined with another error is a failure
		q.record(time.Since(start), err != nil && !isRequeue)
		switch {
		case ctx.Err() != nil:
			return
		case isRequeue:
			q.Forget(keys[0])
			q.AddAfter(keys[0], requeue.delay)
		case err != nil:
			failures := q.Retry(keys[0])
			report(ctx, log, failures, err, "loop", name, "key", fmt.Sprint(keys[0]))
		default:
			q.Forget(keys[0])
		}
	}
}

// next returns the time until a key is ready. ok is false if the queue is empty.
func (q *Queue[K]) next() (delay time.Duration, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.ready) > 0 {
		return 0, true
	}
	var first time.Time
	for _, at := range q.due {
		if first.IsZero() || at.Before(first) {
			first = at
		}
	}
	return max(time.Until(first), 0), !first.IsZero()
}
