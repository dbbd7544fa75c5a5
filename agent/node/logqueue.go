package node

import (
	"cmp"
	"context"
	"sync"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// logQueue buffers log lines between the readers of a Pod's containers and a single sender. The
// buffer lets the sender batch lines, because the overhead of one message per line would be most of
// the cost. Readers block while the queue is full, and the unread output stays in the shim's files.
type logQueue struct {
	mu      sync.Mutex
	cond    sync.Cond
	lines   []*skeinv1.LogsResponse
	bytes   int
	readers int
	closed  bool
	err     error
}

const (
	maxQueued    = 512 << 10             // bytes
	lineOverhead = 64                    // bytes of overhead per line
	batchDelay   = 10 * time.Millisecond // wait for more lines during a burst
	batchIdle    = 50 * time.Millisecond // after this much idle time, send immediately
)

// newLogQueue returns a logQueue without readers.
func newLogQueue() *logQueue {
	q := &logQueue{}
	q.cond.L = &q.mu
	return q
}

// Begin registers a reader. All readers must be registered before Send is called.
func (q *logQueue) Begin() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.readers++
}

// Put adds a line. It returns false if the queue is closed.
func (q *logQueue) Put(l *skeinv1.LogsResponse) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	for q.bytes >= maxQueued && !q.closed {
		q.cond.Wait()
	}
	if q.closed {
		return false
	}
	if len(q.lines) == 0 {
		q.cond.Broadcast()
	}
	q.lines = append(q.lines, l)
	q.bytes += len(l.GetLine()) + lineOverhead
	return true
}

// End unregisters a reader and records its error.
func (q *logQueue) End(err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.readers--
	q.err = cmp.Or(q.err, err)
	q.cond.Broadcast()
}

// Close unblocks waiting readers.
func (q *logQueue) Close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.cond.Broadcast()
}

// take waits for lines and returns all that are queued, and their size. It returns none once the queue
// is empty and all readers have ended.
func (q *logQueue) take() (lines []*skeinv1.LogsResponse, size int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.lines) == 0 && q.readers > 0 {
		q.cond.Wait()
	}
	lines = q.lines
	size = q.bytes
	q.lines = nil
	q.bytes = 0
	q.cond.Broadcast()
	return lines, size
}

// Send sends queued lines until all readers have ended, and returns the first error. If send fails,
// Send calls cancel and waits for the readers.
func (q *logQueue) Send(ctx context.Context, cancel context.CancelFunc, batches bool, send func(*skeinv1.LogsResponse) error) error {
	var sendErr error
	var last time.Time
	var size int // of the last batch
	for {
		// A backlog needs no delay to fill a batch.
		if batches && time.Since(last) < batchIdle && size < maxQueued/4 {
			sleep(ctx, batchDelay)
		}

		var lines []*skeinv1.LogsResponse
		lines, size = q.take()
		last = time.Now()
		if len(lines) == 0 {
			return cmp.Or(sendErr, q.err)
		}
		for len(lines) > 0 && sendErr == nil {
			n := 1
			if batches {
				n = len(lines)
			}
			msg := lines[0]
			if n > 1 {
				msg = &skeinv1.LogsResponse{Batch: lines[:n]}
			}
			if sendErr = send(msg); sendErr != nil {
				cancel()
			}
			lines = lines[n:]
		}
	}
}

func sleep(ctx context.Context, d time.Duration) {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-ctx.Done():
	case <-t.C:
	}
}
