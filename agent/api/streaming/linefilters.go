package streaming

import (
	"cmp"
	"maps"
	"regexp"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	lineOverhead = 200      // approximate memory of a line without its text
	maxPattern   = 1 << 10  // bytes
	maxGrepLine  = 1 << 20  // longer lines are searched in parts of this size
	maxGrepBytes = 16 << 20 // memory for the unfinished lines of all containers
	maxTailBytes = 64 << 20 // memory for the last lines of all containers
)

// containerKey identifies the container that wrote a line.
type containerKey struct{ pod, container string }

func keyOf(line *skeinv1.LogsResponse) containerKey {
	return containerKey{line.GetPod(), line.GetContainer()}
}

// linesOf returns the lines of a message, which may be a batch.
func linesOf(msg *skeinv1.LogsResponse) []*skeinv1.LogsResponse {
	if batch := msg.GetBatch(); len(batch) > 0 {
		return batch
	}
	return []*skeinv1.LogsResponse{msg}
}

// A batcher combines lines into messages of limited size.
type batcher struct {
	send  func(*skeinv1.LogsResponse) error
	lines []*skeinv1.LogsResponse
	size  int
}

func (b *batcher) add(line *skeinv1.LogsResponse) error {
	b.lines = append(b.lines, line)
	b.size += len(line.GetLine())
	if len(b.lines) < maxMergeBatch && b.size < maxMergeBytes {
		return nil
	}
	return b.flush()
}

func (b *batcher) flush() error {
	lines := b.lines
	b.lines = nil
	b.size = 0
	if len(lines) == 0 {
		return nil
	}
	return b.send(&skeinv1.LogsResponse{Batch: lines})
}

// compileGrep returns nil for an empty pattern.
func compileGrep(pattern string) (*regexp.Regexp, error) {
	if pattern == "" {
		return nil, nil
	}
	if len(pattern) > maxPattern {
		return nil, backend.BadRequest("--grep: the pattern has %d bytes, and the limit is %d", len(pattern), maxPattern)
	}
	re, err := regexp.Compile(pattern)
	if err != nil {
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, `to search for plain text, start the pattern with \Q`, "--grep: %v", err)
	}
	return re, nil
}

// gapMarker starts the lines that report lost output. They pass every filter, because the lost
// lines might have matched.
const gapMarker = "[skein: "

// A grep passes on the lines that match a pattern. It joins the fragments of a long line, which
// then has the time of its last fragment, so that the lines stay in order.
type grep struct {
	pattern *regexp.Regexp // nil matches everything
	next    func(*skeinv1.LogsResponse) error
	open    map[fragmentKey]*skeinv1.LogsResponse
	size    int // bytes in open
}

type fragmentKey struct {
	containerKey
	stderr bool
}

func newGrep(pattern *regexp.Regexp, next func(*skeinv1.LogsResponse) error) *grep {
	return &grep{pattern: pattern, next: next, open: map[fragmentKey]*skeinv1.LogsResponse{}}
}

func (g *grep) add(line *skeinv1.LogsResponse) error {
	if g.pattern == nil || line.GetNotice() != "" {
		return g.next(line)
	}
	key := fragmentKey{keyOf(line), line.GetStderr()}
	if start := g.open[key]; start != nil {
		line.Line = append(start.GetLine(), line.GetLine()...)
		g.size -= len(start.GetLine())
		delete(g.open, key)
	} else if line.GetPartial() {
		line.Line = slices.Clone(line.GetLine())
	}
	if line.GetPartial() && len(line.GetLine()) < maxGrepLine && g.size+len(line.GetLine()) <= maxGrepBytes {
		g.open[key] = line
		g.size += len(line.GetLine())
		return nil
	}
	return g.match(line)
}

func (g *grep) match(line *skeinv1.LogsResponse) error {
	text := line.GetLine()
	isGap := line.GetStderr() && len(text) > len(gapMarker) && string(text[:len(gapMarker)]) == gapMarker
	if !isGap && !g.pattern.Match(text) {
		return nil
	}
	line.Partial = false
	line.PreviousUnixNano = 0
	return g.next(line)
}

// flush searches the lines that have no end.
func (g *grep) flush() error {
	for _, line := range slices.SortedFunc(maps.Values(g.open), byTime) {
		if err := g.match(line); err != nil {
			return err
		}
	}
	clear(g.open)
	g.size = 0
	return nil
}

func byTime(a, b *skeinv1.LogsResponse) int {
	return cmp.Compare(a.GetTimeUnixNano(), b.GetTimeUnixNano())
}

// lastLines keeps the last lines of each container.
type lastLines struct {
	limit  int64
	size   int
	queues map[containerKey]*lineQueue
}

type lineQueue struct {
	fragments []*skeinv1.LogsResponse
	lines     int64 // including an unfinished one
}

func (t *lastLines) add(line *skeinv1.LogsResponse) error {
	q := t.queues[keyOf(line)]
	if q == nil {
		q = &lineQueue{}
		t.queues[keyOf(line)] = q
	}
	if n := len(q.fragments); n == 0 || !q.fragments[n-1].GetPartial() {
		q.lines++
	}
	line.Line = slices.Clone(line.GetLine()) // do not retain the buffer around it
	q.fragments = append(q.fragments, line)
	t.size = t.size + len(line.GetLine()) + lineOverhead
	for q.lines > t.limit {
		oldest := q.fragments[0]
		q.fragments[0] = nil
		q.fragments = q.fragments[1:]
		t.size = t.size - len(oldest.GetLine()) - lineOverhead
		if !oldest.GetPartial() || len(q.fragments) == 0 {
			q.lines--
		}
	}
	if t.size > maxTailBytes {
		return backend.Errorf(connect.CodeResourceExhausted, backend.ExitFailed, "use a smaller --tail, or omit it", "the last lines of the selected containers exceed %d MiB", maxTailBytes>>20)
	}
	return nil
}

// sorted returns the lines in order of time.
func (t *lastLines) sorted() (out []*skeinv1.LogsResponse) {
	for _, q := range t.queues {
		out = append(out, q.fragments...)
	}
	slices.SortStableFunc(out, byTime)
	return out
}
