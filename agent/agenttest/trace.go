package agenttest

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"
)

// A trace is an ordered log of faults, user actions and agent log messages. Each line has the
// virtual time since the start.
type trace struct {
	mu    sync.Mutex
	start time.Time
	last  time.Duration // time of the latest event, since start
	text  bytes.Buffer

	suspected int                 // number of suspicions that leaders have logged
	leaders   map[uint64][]string // nodes that have logged their election, by term
}

func newTrace() *trace { return &trace{start: time.Now(), leaders: map[uint64][]string{}} }

// observe records transient events that the periodic checks could miss.
func (t *trace) observe(source string, r slog.Record) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch r.Message {
	case "node is suspect":
		t.suspected++
	case "leading":
		r.Attrs(func(a slog.Attr) bool {
			if a.Key == "term" && !slices.Contains(t.leaders[a.Value.Uint64()], source) {
				t.leaders[a.Value.Uint64()] = append(t.leaders[a.Value.Uint64()], source)
			}
			return true
		})
	}
}

// suspicions returns how often a node has become suspect.
func (t *trace) suspicions() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.suspected
}

// duplicateLeaders returns a term with more than one leader, and those leaders. It returns nil if
// there is no such term.
func (t *trace) duplicateLeaders() (term uint64, nodes []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for term, nodes := range t.leaders {
		if len(nodes) > 1 {
			return term, nodes
		}
	}
	return 0, nil
}

func (t *trace) add(source, format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.last = time.Since(t.start)
	fmt.Fprintf(&t.text, "%10.3f %-8s ", t.last.Seconds(), source)
	fmt.Fprintf(&t.text, format+"\n", args...)
}

// goroutines adds the stacks of all goroutines to the trace.
func (t *trace) goroutines() {
	stacks := make([]byte, 16<<20)
	t.add("STACKS", "%s", stacks[:runtime.Stack(stacks, true)])
}

// String returns the whole trace.
func (t *trace) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.text.String()
}

// elapsed returns the virtual time of the latest event.
func (t *trace) elapsed() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.last
}

// save writes the trace to a file.
func (t *trace) save(path string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return os.WriteFile(path, t.text.Bytes(), 0o600)
}

// handler returns a slog.Handler that adds an agent's records at level Info and above to the trace.
func (t *trace) handler(source string) slog.Handler { return logger{trace: t, source: source} }

type logger struct {
	trace  *trace
	source string
	attrs  []slog.Attr
}

func (l logger) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }

func (l logger) Handle(_ context.Context, r slog.Record) error {
	var text bytes.Buffer
	text.WriteString(r.Level.String()[:1] + " " + r.Message)
	for _, a := range l.attrs {
		fmt.Fprintf(&text, " %s=%v", a.Key, a.Value)
	}
	r.Attrs(func(a slog.Attr) bool {
		fmt.Fprintf(&text, " %s=%v", a.Key, a.Value)
		return true
	})
	l.trace.observe(l.source, r)
	l.trace.add(l.source, "%s", text.String())
	return nil
}

func (l logger) WithAttrs(attrs []slog.Attr) slog.Handler {
	l.attrs = append(l.attrs[:len(l.attrs):len(l.attrs)], attrs...)
	return l
}

func (l logger) WithGroup(string) slog.Handler { return l }
