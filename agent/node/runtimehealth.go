package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

// Thresholds for declaring the runtime failing. Only consecutive start failures count, and only if
// the container's spec did not cause them. The failures must involve several images, because a
// broken image can look like a broken host.
const (
	failingImages   = 3
	slowStart       = 30 * time.Second // a slower start counts as a failure
	failureTTL      = 10 * time.Minute // how long a failure is remembered
	minRuntimeRetry = 5 * time.Minute  // initial delay before a failing runtime is retried
	maxRuntimeRetry = time.Hour
)

// runtimeHealth tracks whether the runtime can start containers. No Pods are scheduled to a failing
// node, so no successful start could clear the condition. The condition is therefore cleared after
// a delay, which doubles each time the runtime turns out to be still failing.
type runtimeHealth struct {
	mu           sync.Mutex
	failed       map[string]time.Time // last failure by image, since the last successful start
	lastErr      string               // last error
	failingSince time.Time            // zero if healthy
	retryDelay   time.Duration
	changedC     chan struct{}
}

func newRuntimeHealth() *runtimeHealth {
	return &runtimeHealth{failed: map[string]time.Time{}, retryDelay: minRuntimeRetry, changedC: make(chan struct{})}
}

// started records the result of starting a container from image.
func (h *runtimeHealth) started(ctx context.Context, image string, took time.Duration, err error) {
	var specErr *container.SpecError
	if ctx.Err() != nil || errors.As(err, &specErr) || errors.Is(err, container.ErrNoProfile) || errors.Is(err, container.ErrNotAllowed) {
		return // the start was canceled, or the Pod's spec caused the error
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	switch {
	case err != nil:
		h.lastErr = err.Error()
	case took > slowStart:
		h.lastErr = fmt.Sprintf("a container took %s to start", took.Round(time.Second))
	default:
		clear(h.failed)
		h.retryDelay = minRuntimeRetry
		if !h.failingSince.IsZero() {
			h.failingSince = time.Time{}
			h.notify()
		}
		return
	}
	h.failed[image] = now
	for name, at := range h.failed {
		if now.Sub(at) > failureTTL {
			delete(h.failed, name)
		}
	}
	if len(h.failed) >= failingImages && h.failingSince.IsZero() {
		h.failingSince = now
		h.notify()
	}
}

func (h *runtimeHealth) notify() {
	close(h.changedC)
	h.changedC = make(chan struct{})
}

// problem describes what is wrong with the runtime, or returns "".
func (h *runtimeHealth) problem() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failingSince.IsZero() {
		return ""
	}
	newest := h.failingSince
	for _, at := range h.failed {
		if at.After(newest) {
			newest = at
		}
	}
	if time.Since(newest) >= h.retryDelay {
		h.failingSince = time.Time{}
		h.retryDelay = min(2*h.retryDelay, maxRuntimeRetry)
		clear(h.failed)
		return ""
	}
	return "several containers in a row, with different images, failed to start: " + h.lastErr
}

// changed returns a channel that is closed when the result of problem changes. The channel is not
// closed when the problem is cleared because the retry delay has passed.
func (h *runtimeHealth) changed() <-chan struct{} {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.changedC
}
