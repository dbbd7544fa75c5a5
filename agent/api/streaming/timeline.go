package streaming

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// timeline merges the output of several containers in timestamp order. Each source is ordered, so
// the earliest line can be sent once every source has provided its next line. When following, a
// source may stay quiet forever, so the timeline stops waiting for a source that has been idle for
// idleTimeout.
type timeline struct {
	follow  bool
	changed notify.Signal // a source has received lines or ended

	mu      sync.Mutex
	sources []*logSource
	closed  bool // no more sources will be added
}

// logSource is one container, or one Pod that is read as a whole.
type logSource struct {
	lines     []*skeinv1.LogsResponse // received but not yet sent
	idleSince time.Time               // when the source became idle
	ended     bool                    // no more lines will arrive
	room      chan struct{}           // holds a token while lines is empty
}

const (
	idleTimeout   = 100 * time.Millisecond // how long to wait for an idle followed source
	maxMergeBatch = 1000                   // lines per message
	maxMergeBytes = 256 << 10              // approximate bytes per message
)

func newTimeline(follow bool) *timeline {
	return &timeline{follow: follow, changed: notify.New()}
}

func (t *timeline) source() *logSource {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := &logSource{idleSince: time.Now(), room: make(chan struct{}, 1)}
	s.room <- struct{}{}
	t.sources = append(t.sources, s)
	return s
}

func (t *timeline) wake() {
	t.changed.Notify()
}

// put adds a message from a source. It blocks until the source's earlier lines have been taken.
func (t *timeline) put(ctx context.Context, s *logSource, msg *skeinv1.LogsResponse) error {
	select {
	case <-s.room:
	case <-ctx.Done():
		return ctx.Err()
	}
	t.mu.Lock()
	s.lines = linesOf(msg)
	t.mu.Unlock()
	t.wake()
	return nil
}

// end marks a source as finished.
func (t *timeline) end(s *logSource) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s.ended = true
	if len(s.lines) == 0 {
		t.drop(s)
	}
	t.wake()
}

func (t *timeline) drop(s *logSource) {
	t.sources = slices.DeleteFunc(t.sources, func(other *logSource) bool { return other == s })
}

func (t *timeline) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	t.wake()
}

// next removes and returns the earliest line. If no line is ready, it returns how long to wait: 0
// means indefinitely, and a negative value means that all lines have been taken.
func (t *timeline) next(now time.Time) (*skeinv1.LogsResponse, time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var first *logSource
	for _, s := range t.sources {
		if len(s.lines) == 0 {
			if !t.follow {
				return nil, 0
			}
			if remaining := idleTimeout - now.Sub(s.idleSince); remaining > 0 {
				return nil, remaining
			}
			continue
		}
		if first == nil || s.lines[0].GetTimeUnixNano() < first.lines[0].GetTimeUnixNano() {
			first = s
		}
	}
	if first == nil {
		if t.closed {
			return nil, -1
		}
		return nil, 0
	}
	line := first.lines[0]
	first.lines = first.lines[1:]
	if len(first.lines) == 0 {
		if first.ended {
			t.drop(first)
		} else {
			first.idleSince = now
			first.room <- struct{}{}
		}
	}
	return line, 0
}

// run sends lines until the timeline is closed and drained, ctx is done, or send fails.
func (t *timeline) run(ctx context.Context, batches bool, send func(*skeinv1.LogsResponse) error) {
	var out []*skeinv1.LogsResponse
	size := 0
	flush := func() error {
		defer func() {
			out = nil
			size = 0
		}()
		if batches && len(out) > 1 {
			return send(&skeinv1.LogsResponse{Batch: out})
		}
		for _, line := range out {
			if err := send(line); err != nil {
				return err
			}
		}
		return nil
	}
	for {
		line, wait := t.next(time.Now())
		if line != nil {
			out = append(out, line)
			size += len(line.GetLine())
			if len(out) < maxMergeBatch && size < maxMergeBytes {
				continue
			}
		}
		if len(out) > 0 {
			if flush() != nil {
				return // send has recorded the error
			}
			continue
		}
		if wait < 0 {
			return
		}
		var timeout <-chan time.Time
		if wait > 0 {
			timeout = time.After(wait)
		}
		select {
		case <-ctx.Done():
			return
		case <-t.changed:
		case <-timeout:
		}
	}
}
