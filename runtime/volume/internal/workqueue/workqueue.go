// Package workqueue processes a sequence of small items on another goroutine. It passes them in batches,
// because a channel would cost more than many of the items do.
package workqueue

const (
	// A batch is submitted once it has this much data or this many items.
	batchBytes = 1 << 20
	batchItems = 512
	batches    = 4
)

// A Queue processes items in order, and skips all after the first that fails. Its methods must not be
// called concurrently. It must be closed.
type Queue[T any] struct {
	open    *batch[T]
	pending chan *batch[T]
	idle    chan *batch[T]
	stopped chan struct{} // closed when the goroutine has exited
	err     error         // valid once stopped is closed
}

type batch[T any] struct {
	items []T
	data  []byte
	size  int // of the memory to which the items refer
}

// New starts a Queue that calls process for each item.
func New[T any](process func(T) error) *Queue[T] {
	q := &Queue[T]{
		open:    new(batch[T]),
		pending: make(chan *batch[T], batches),
		idle:    make(chan *batch[T], batches),
		stopped: make(chan struct{}),
	}
	for range batches - 1 {
		q.idle <- new(batch[T])
	}

	go func() {
		defer close(q.stopped)
		q.err = q.run(process)
	}()
	return q
}

func (q *Queue[T]) run(process func(T) error) error {
	for b := range q.pending {
		for _, item := range b.items {
			if err := process(item); err != nil {
				return err
			}
		}

		clear(b.items)
		*b = batch[T]{items: b.items[:0], data: b.data[:0]}
		q.idle <- b
	}
	return nil
}

// Keep returns a copy of data that is valid until the item that is added next has been processed.
func (q *Queue[T]) Keep(data []byte) []byte {
	start := len(q.open.data)
	q.open.data = append(q.open.data, data...)
	return q.open.data[start:]
}

// Add queues an item that refers to size bytes of memory. It may return the error of an earlier item.
func (q *Queue[T]) Add(item T, size int) error {
	b := q.open
	b.items = append(b.items, item)
	b.size += size
	if b.size < batchBytes && len(b.items) < batchItems {
		return nil
	}

	select {
	case q.open = <-q.idle:
		q.pending <- b
		return nil
	case <-q.stopped:
		return q.err
	}
}

// Close waits for all items, and returns the first error.
func (q *Queue[T]) Close() error {
	q.pending <- q.open
	close(q.pending)
	<-q.stopped
	return q.err
}
