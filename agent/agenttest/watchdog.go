package agenttest

import (
	"fmt"
	"runtime/debug"
	"sync/atomic"
	"time"
)

// stuckAfter is how long, in real time, a simulation's trace may stay at one virtual time. The value
// allows for a busy host.
const stuckAfter = 5 * time.Minute

// A watchdog ends the process if the clock of a simulation stops. A loop without a delay stops it, and
// so does a goroutine that waits for a mutex whose owner sleeps. Neither lets the test return.
type watchdog struct {
	events atomic.Pointer[trace] // nil until the cluster exists
	done   chan struct{}
}

// startWatchdog must be called outside the simulation's bubble. If the clock stops, the watchdog saves
// the trace to path, and panics with the stacks of all goroutines.
func startWatchdog(name, path string, timeout time.Duration) *watchdog {
	w := &watchdog{done: make(chan struct{})}
	go func() {
		if w.awaitStall(timeout) {
			debug.SetTraceback("all")
			panic(fmt.Sprintf("the clock of %s has stopped at %s; %s", name, w.elapsed(), w.saveTrace(path)))
		}
	}()
	return w
}

func (w *watchdog) stop() { close(w.done) }

// awaitStall returns true once the trace has had no event with a later time for the timeout. It returns
// false when the watchdog is stopped.
func (w *watchdog) awaitStall(timeout time.Duration) bool {
	for {
		before := w.elapsed()
		select {
		case <-w.done:
			return false
		case <-time.After(timeout):
		}
		if w.elapsed() == before {
			return true
		}
	}
}

func (w *watchdog) elapsed() time.Duration {
	if events := w.events.Load(); events != nil {
		return events.elapsed()
	}
	return 0
}

func (w *watchdog) saveTrace(path string) (result string) {
	events := w.events.Load()
	if events == nil {
		return "it has no trace yet"
	}
	if err := events.save(path); err != nil {
		return "save its trace: " + err.Error()
	}
	return "its trace is in " + path
}
