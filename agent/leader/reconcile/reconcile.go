// Package reconcile runs level-triggered reconcilers: read the state, act on the difference, and
// sleep until woken. A Loop reconciles everything at once; a Queue reconciles one key at a time.
// The caller decides what to read and how to act.
package reconcile

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"time"
)

// Bounds of the backoff after a failure. The backoff doubles from the minimum to the maximum. Half
// of it is random, so that loops that failed together do not retry together.
const (
	MinBackoff = 50 * time.Millisecond
	MaxBackoff = 30 * time.Second
)

// Loop drives one reconciler. A wake-up carries no data, so wake-ups may be coalesced, repeated or
// spurious. Resync covers lost wake-ups.
type Loop struct {
	Name   string
	Wake   func() <-chan struct{} // called before Do so that no change is missed; may be nil
	Resync time.Duration          // maximum time between runs; 0 disables resync
	// Do must be idempotent. Failures are retried with backoff and jitter. The result of [After] is
	// not a failure.
	Do func(context.Context) error
	// Logger receives failures. It may be nil.
	Logger *slog.Logger
}

// Run calls Do immediately, then on each wake-up, resync or retry, until ctx is done. It always
// returns nil: a failure of Do never stops the loop.
func (l *Loop) Run(ctx context.Context) error {
	timer := time.NewTimer(0)
	defer timer.Stop()
	failures := 0
	for ctx.Err() == nil {
		var wake <-chan struct{}
		if l.Wake != nil {
			wake = l.Wake()
		}
		err := l.Do(ctx)
		if ctx.Err() != nil {
			return nil
		}
		wait := l.Resync
		failed := false
		requeue, isRequeue := err.(*requeueError) //nolint:errorlint // a requeue that is joined with another error is a failure
		switch {
		case isRequeue:
			if wait == 0 || requeue.delay < wait {
				wait = max(requeue.delay, time.Nanosecond)
			}
		case err != nil:
			failures++
			failed = true
			wait = backoff(failures)
			wake = nil // ignore wake-ups while backing off
		}
		if failed {
			report(ctx, l.Logger, failures, err, "loop", l.Name, "wait", wait)
		} else {
			failures = 0
		}
		if !sleep(ctx, timer, wait, wake) {
			return nil
		}
	}
	return nil
}

func report(ctx context.Context, log *slog.Logger, failures int, err error, attrs ...any) {
	if log == nil {
		return
	}
	level := slog.LevelDebug // the first failures are usually conflicts that a retry resolves
	if failures > 2 {
		level = slog.LevelWarn
	}
	log.Log(ctx, level, "reconcile failed, retrying", append(attrs, "failures", failures, "err", err)...)
}

// sleep blocks until wake fires or wait has passed; a zero wait means no timeout. It returns false
// if ctx is done.
func sleep(ctx context.Context, timer *time.Timer, wait time.Duration, wake <-chan struct{}) bool {
	var expired <-chan time.Time
	if wait > 0 {
		timer.Reset(wait)
		expired = timer.C
	}
	select {
	case <-ctx.Done():
		return false
	case <-wake:
	case <-expired:
	}
	return true
}

// backoff returns the delay after the given number of consecutive failures, starting at 1.
func backoff(failures int) time.Duration {
	p := MaxBackoff
	if failures < 16 {
		p = min(MinBackoff<<(failures-1), MaxBackoff)
	}
	return p/2 + rand.N(p/2+1)
}

type requeueError struct{ delay time.Duration }

func (e *requeueError) Error() string { return fmt.Sprintf("requeue after %s", e.delay) }

// Failed reports whether err is a failure, that is, neither nil nor the result of [After].
func Failed(err error) bool {
	_, isRequeue := err.(*requeueError) //nolint:errorlint // a requeue that is joined with another error is a failure
	return err != nil && !isRequeue
}

// After returns an error that asks the loop to run again after d, or earlier if it is woken.
func After(d time.Duration) error { return &requeueError{delay: d} }
