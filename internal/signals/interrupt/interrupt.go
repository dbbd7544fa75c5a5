// Package interrupt ends a command when it receives a signal.
//
// The signal cancels the command's context. Some work cannot observe that, such as a read from a
// pipe or a hung disk, or a computation in a library. The process therefore exits after a grace
// period, unless it is cleaning up.
package interrupt

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// ExitCode is the exit code of a command that a signal has ended.
	ExitCode = 130

	// gracePeriod is how long a command may take to return, after the signal or its last cleanup.
	gracePeriod = time.Second
)

// errTerminated is the cause of a context whose command is ended by something other than Ctrl-C, such
// as a closed terminal.
var errTerminated = fmt.Errorf("terminated: %w", context.Canceled)

// cleanups counts the contexts from [Uninterruptible].
type cleanups struct{ started, finished atomic.Int64 }

type cleanupsKey struct{}

// Context returns a context that the first signal to exit cancels. A second one exits immediately.
func Context() context.Context {
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // nohup ignores it
		signals = append(signals, syscall.SIGHUP) // the terminal was closed; run any cleanup
	}

	received := make(chan os.Signal, 1)
	signal.Notify(received, signals...)
	pending := new(cleanups)
	ctx, cancel := context.WithCancelCause(context.WithValue(context.Background(), cleanupsKey{}, pending))

	go func() {
		cause := errTerminated
		if <-received == os.Interrupt {
			cause = context.Canceled
		}

		signal.Stop(received)
		cancel(cause)
		pending.awaitIdle()
		os.Exit(ExitCode)
	}()
	return ctx
}

// awaitIdle returns after a whole grace period without a cleanup.
func (c *cleanups) awaitIdle() {
	for {
		finished := c.finished.Load()
		time.Sleep(gracePeriod)
		if c.started.Load() == finished {
			return
		}
	}
}

// ByUser reports whether the user has canceled a command, as opposed to having lost it.
func ByUser(ctx context.Context) bool {
	return ctx.Err() != nil && !errors.Is(context.Cause(ctx), errTerminated)
}

// Uninterruptible returns a context for work that must continue after a signal. The process does not
// exit on the first signal until the caller has canceled that context.
func Uninterruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	detached, cancel := context.WithCancel(context.WithoutCancel(ctx))
	pending, ok := ctx.Value(cleanupsKey{}).(*cleanups)
	if !ok {
		return detached, cancel
	}

	pending.started.Add(1)
	return detached, sync.OnceFunc(func() {
		cancel()
		pending.finished.Add(1)
	})
}

// Cleanup is like [Uninterruptible], for work that has a timeout.
func Cleanup(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, finish := Uninterruptible(ctx)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	return ctx, func() {
		cancel()
		finish()
	}
}
