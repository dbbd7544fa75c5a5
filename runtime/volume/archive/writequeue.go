package archive

import (
	"fmt"

	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/internal/workqueue"
)

// A writeQueue applies changes to a tree in order on its own goroutine, so that system calls overlap
// with decompression and hashing. It skips all changes after the first that fails.
type writeQueue struct{ changes *workqueue.Queue[treeChange] }

type treeChange struct {
	entry string // the name in the archive, for errors
	apply func() error
}

func newWriteQueue() *writeQueue {
	return &writeQueue{workqueue.New(func(change treeChange) error {
		if err := change.apply(); err != nil {
			return fmt.Errorf("%s: %w", disk.QuotePath(change.entry), err)
		}
		return nil
	})}
}

// keep returns a copy of b that is valid during the change that is added next.
func (q *writeQueue) keep(b []byte) []byte { return q.changes.Keep(b) }

// add queues a change that refers to size bytes of memory. It may return the error of an earlier one.
func (q *writeQueue) add(entry string, size int, apply func() error) error {
	return q.changes.Add(treeChange{entry, apply}, size)
}

// close waits for all changes, and returns the first error.
func (q *writeQueue) close() error { return q.changes.Close() }
