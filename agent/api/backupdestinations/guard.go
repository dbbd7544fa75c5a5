package backupdestinations

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"sync"
	"time"
)

const (
	// hangTimeout includes the time for a slow disk to spin up and to sync a pack.
	hangTimeout = 2 * time.Minute
	// maxHung limits the calls that are stuck in one directory, because each occupies a thread.
	maxHung = 32
)

var errHung = errors.New("its disk does not respond")

// guard runs op, which accesses a directory, in a goroutine of its own. A system call on a broken disk or a
// lost network share cannot be interrupted, so guard abandons op if it hangs or ctx ends.
func guard[T any](ctx context.Context, n *localNode, dir string, op func(*watchdog) (T, error)) (zero T, _ error) {
	if !filepath.IsAbs(dir) {
		return zero, fmt.Errorf("%.100q is not an absolute path", dir)
	}
	if err := ctx.Err(); err != nil {
		return zero, err
	}
	if n.addHung(dir, 0) >= maxHung {
		return zero, fmt.Errorf("%s: %w", dir, errHung)
	}

	type result struct {
		value T
		err   error
	}
	done := make(chan result, 1)
	finished := make(chan struct{})
	hung := make(chan struct{})
	w := &watchdog{time.AfterFunc(hangTimeout, sync.OnceFunc(func() {
		n.addHung(dir, 1)
		close(hung)
		go func() {
			<-finished
			n.addHung(dir, -1)
		}()
	}))}

	go func() {
		defer close(finished)
		value, err := op(w)
		w.pause()
		done <- result{value, err}
	}()

	select {
	case r := <-done:
		return r.value, r.err
	case <-hung:
		return zero, fmt.Errorf("%s: %w", dir, errHung)
	case <-ctx.Done():
		return zero, ctx.Err()
	}
}

// guardVoid is guard for an operation without a result.
func guardVoid(ctx context.Context, n *localNode, dir string, op func(*watchdog) error) error {
	_, err := guard(ctx, n, dir, func(w *watchdog) (struct{}, error) { return struct{}{}, op(w) })
	return err
}

// addHung changes the number of stuck calls in a directory, and returns it.
func (n *localNode) addHung(dir string, delta int) int {
	n.mu.Lock()
	defer n.mu.Unlock()

	count := n.hung[dir] + delta
	if count == 0 {
		delete(n.hung, dir)
	} else {
		n.hung[dir] = count
	}
	return count
}

// A watchdog measures for how long an operation has been waiting for its disk.
type watchdog struct{ timer *time.Timer }

// pause is called before the operation waits for something else.
func (w *watchdog) pause() { w.timer.Stop() }

func (w *watchdog) resume() { w.timer.Reset(hangTimeout) }
