package archive

import (
	"container/heap"
	"context"
	"errors"
	"io"
	"time"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Query selects lines.
type Query struct {
	Namespace    string // empty for all
	Events       bool   // select Events instead of container output
	Since, Until int64  // inclusive, in Unix nanoseconds; 0 means no limit
	Match        func(*skeinv1.HistorySource) bool
}

// A Record is a line that a query returns. Its text stays valid and must not be modified.
type Record struct {
	Line
	Source *skeinv1.HistorySource
	// Previous is the time of the line that the source wrote before this one. It is 0 if that line
	// is the source's previous Record, or is older than the query selects.
	Previous int64
}

// clockSlack allows for the difference between a file's time and the clock of another node.
const clockSlack = int64(time.Hour)

// Read calls the function each for the selected lines, in order of time. It does not block writers.
func (a *Archive) Read(ctx context.Context, q Query, each func(Record) error) error {
	q.Since = max(q.Since, a.cfg.Now().Add(-a.cfg.Retention).UnixNano())
	candidates, err := a.cursors(q)
	if err != nil {
		return err
	}
	var open cursorHeap
	for _, c := range candidates {
		c.record.Source, err = readSource(c.paths[len(c.paths)-1])
		switch {
		case ctx.Err() != nil:
			return ctx.Err()
		case errors.Is(err, io.EOF): // evicted in the meantime
		case err != nil:
			return err
		case q.Match == nil || q.Match(c.record.Source):
			open = append(open, c)
		}
	}
	heap.Init(&open)
	for len(open) > 0 && ctx.Err() == nil {
		c := open[0]
		if q.Until != 0 && c.record.Time > q.Until {
			break
		}
		if c.seen > 0 {
			if err := each(c.record); err != nil {
				return err
			}
		}
		switch err := c.advance(q.Since); {
		case errors.Is(err, io.EOF):
			heap.Pop(&open)
			*c = cursor{} // release its buffer
		case err != nil:
			return err
		default:
			heap.Fix(&open, 0)
		}
	}
	return ctx.Err()
}

func (a *Archive) cursors(q Query) ([]*cursor, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if err := a.loadLocked(); err != nil {
		return nil, err
	}
	var out []*cursor
	for _, s := range a.streams {
		if s.events != q.Events || q.Namespace != "" && s.namespace != q.Namespace {
			continue
		}
		c := &cursor{}
		for i, seg := range s.segments {
			if seg.written+clockSlack < q.Since || i+1 < len(s.segments) && s.segments[i+1].first <= q.Since {
				continue
			}

			c.paths = append(c.paths, a.path(s.id, seg.first))
			if len(c.paths) == 1 {
				c.record.Time = seg.first
			}
		}
		if len(c.paths) > 0 {
			out = append(out, c)
		}
	}
	return out, nil
}

// A cursor reads one stream. Until its first advance, record.Time is only a lower bound, so a
// stream needs no buffer before the merge reaches it.
type cursor struct {
	record Record
	seen   int64    // time of the last record
	paths  []string // segments that have not been opened
	frames *frameReader
	lines  []byte // rest of the current block
	at     int64  // time of the line before lines
}

// advance moves to the next line that is not older than since.
func (c *cursor) advance(since int64) error {
	for {
		l, rest, ok := nextLine(c.lines, c.at)
		if !ok {
			b, err := c.nextBlock()
			if err != nil {
				return err
			}

			c.lines = nil
			if len(b) > blockHeader && b.last() >= since {
				c.lines = b[blockHeader:]
				c.at = b.previous()
			}
			continue
		}
		previous := c.at
		c.lines = rest
		c.at = l.Time
		if l.Time < since || l.Time <= c.seen {
			continue
		}
		if previous < since || previous <= c.seen {
			previous = 0
		}
		c.record.Line = l
		c.record.Previous = previous
		c.seen = l.Time
		return nil
	}
}

func (c *cursor) nextBlock() (Block, error) {
	for {
		if c.frames != nil {
			if data, err := c.frames.next(); !errors.Is(err, io.EOF) {
				return data, err
			}
		}
		if len(c.paths) == 0 {
			return nil, io.EOF
		}
		c.frames = &frameReader{path: c.paths[0], ahead: BlockSize}
		c.paths = c.paths[1:]
		if _, err := c.frames.next(); err != nil && !errors.Is(err, io.EOF) { // skip the source
			return nil, err
		}
	}
}

type cursorHeap []*cursor

func (h *cursorHeap) Len() int           { return len(*h) }
func (h *cursorHeap) Less(i, j int) bool { return (*h)[i].record.Time < (*h)[j].record.Time }
func (h *cursorHeap) Swap(i, j int)      { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *cursorHeap) Push(c any)         { *h = append(*h, c.(*cursor)) }

func (h *cursorHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
