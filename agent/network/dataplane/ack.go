package dataplane

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
)

// acks reports to the leader the latest log index that this node has applied.
type acks struct {
	before func(ctx context.Context) error // must succeed before a new index is sent; may be nil
	send   func(ctx context.Context, index uint64) error
	log    *slog.Logger
	wake   notify.Signal

	prepared uint64 // the index for which before last succeeded; accessed only by run

	mu    sync.Mutex
	index uint64
}

func newAcks(before func(context.Context) error, send func(ctx context.Context, index uint64) error, log *slog.Logger) *acks {
	return &acks{before: before, send: send, log: log, wake: notify.New()}
}

// reached records that everything up to index is in effect, and sends an acknowledgement because
// the leader is waiting for one.
func (a *acks) reached(index uint64) {
	a.mu.Lock()
	a.index = index
	a.mu.Unlock()
	a.wake.Notify()
}

// passed records that everything up to index is in effect, but sends no acknowledgement. It is used
// for changes that the leader does not wait for. The next acknowledgement covers them.
func (a *acks) passed(index uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.index = index
}

const (
	ackTimeout = 2 * time.Second
	// Retries back off, because all nodes send them to a leader that may be overloaded.
	minAckBackoff = 100 * time.Millisecond
	maxAckBackoff = 2 * time.Second
)

func (a *acks) run(ctx context.Context, leaderChanged func() <-chan struct{}) error {
	retry := time.NewTimer(time.Hour)
	defer retry.Stop()
	backoff := minAckBackoff
	for {
		changed := leaderChanged()
		select {
		case <-ctx.Done():
			return nil
		case <-a.wake:
		case <-changed: // the new leader has no acknowledgement yet
			backoff = minAckBackoff
		case <-retry.C:
		}
		if err := a.acknowledge(ctx); err != nil {
			a.log.Debug("failed to send acknowledgement to leader", "err", err)
			retry.Reset(backoff)
			backoff = min(2*backoff, maxAckBackoff)
			continue
		}
		retry.Reset(time.Hour)
		backoff = minAckBackoff
	}
}

func (a *acks) acknowledge(ctx context.Context) error {
	a.mu.Lock()
	index := a.index
	a.mu.Unlock()

	if a.before != nil && index != a.prepared {
		if err := a.before(ctx); err != nil {
			return err
		}
		a.prepared = index
	}

	ctx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	return a.send(ctx, index)
}
