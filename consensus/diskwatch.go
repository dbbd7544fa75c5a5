package consensus

import (
	"errors"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// stallTimeout is how long a log write may take before the node isolates itself.
const stallTimeout = 2 * time.Second

// writeRetryInterval is the delay between attempts at a write that the disk rejected.
const writeRetryInterval = 100 * time.Millisecond

// errStopping is returned by a write that is still being retried when the node stops.
var errStopping = errors.New("node is stopping and its disk is not accepting writes")

// diskWatch monitors raft's writes and detects those that stall. When the disk is full, read-only
// or failing, diskWatch blocks and retries the write, so that raft sees a stall instead of an
// error. If raft saw the error, a leader would step down and immediately campaign again. A node
// that could not persist a new term would panic, and the agent would stop sending heartbeats.
type diskWatch struct {
	onWrite   func() func(error) // Config.Writes
	onStall   func()             // called when a write stalls or is rejected
	onRecover func()             // called by the writer when a stalled write ends
	stopping  chan struct{}

	mu         sync.Mutex
	numStalled int
	stopped    bool
}

func newDiskWatch(cfg *Config, onStall, onRecover func()) *diskWatch {
	return &diskWatch{onWrite: cfg.Writes, onStall: onStall, onRecover: onRecover, stopping: make(chan struct{})}
}

// isRetryable reports whether a write that failed with err may succeed later. Each attempt rewrites
// all of its data, so it never relies on cached pages from an attempt whose sync failed.
func isRetryable(err error) bool {
	for _, errno := range []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT, syscall.EROFS, syscall.EIO} {
		if errors.Is(err, errno) {
			return true
		}
	}
	return false
}

// do calls write, and retries it for as long as the error is retryable.
func (w *diskWatch) do(write func() error) error {
	stall := &alarm{writes: w}
	timer := time.AfterFunc(stallTimeout, stall.raise)
	defer stall.end()
	defer timer.Stop()
	for attempt := 0; ; attempt++ {
		finish := w.onWrite()
		err := write()
		finish(err)
		if !isRetryable(err) {
			return err
		}
		if attempt == 0 {
			continue // the Config.Writes callback may have freed space
		}
		stall.raise()
		retry := time.NewTimer(writeRetryInterval)
		select {
		case <-retry.C:
		case <-w.stopping:
			retry.Stop()
			return errors.Join(errStopping, err)
		}
	}
}

// stop ends all retries: from now on, rejected writes fail.
func (w *diskWatch) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.stopped {
		w.stopped = true
		close(w.stopping)
	}
}

// isStalled reports whether a write is currently stalled or being retried.
func (w *diskWatch) isStalled() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.numStalled > 0
}

// alarm marks one write as stalled. It is raised at most once, and never after the write has ended.
type alarm struct {
	writes        *diskWatch
	raised, ended bool // guarded by writes.mu
}

func (a *alarm) raise() {
	a.writes.mu.Lock()
	defer a.writes.mu.Unlock()
	if a.raised || a.ended {
		return
	}
	a.raised = true
	a.writes.numStalled++
	a.writes.onStall()
}

func (a *alarm) end() {
	a.writes.mu.Lock()
	a.ended = true
	if a.raised {
		a.writes.numStalled--
	}
	a.writes.mu.Unlock()
	if a.raised {
		a.writes.onRecover()
	}
}

// stable wraps the store that holds the term and the vote in a diskWatch.
type stable struct {
	raft.StableStore
	writes *diskWatch
}

func (s stable) Set(key, value []byte) error {
	return s.writes.do(func() error { return s.StableStore.Set(key, value) })
}

// SetUint64 ignores a failure to persist the term during shutdown, because the raft library would
// panic on the error. This is safe because only votes and acknowledged entries must survive a
// restart, and the node grants no vote and acknowledges no entry that it cannot persist.
func (s stable) SetUint64(key []byte, value uint64) error {
	err := s.writes.do(func() error { return s.StableStore.SetUint64(key, value) })
	if errors.Is(err, errStopping) && string(key) == string(stableTerm) {
		return nil
	}
	return err
}
