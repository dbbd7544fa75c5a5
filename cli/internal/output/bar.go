package output

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/text/bytesize"
)

const (
	barWidth    = 20
	barInterval = 100 * time.Millisecond
)

// A Bar shows the progress of a transfer. Without a terminal, it prints a line now and then.
type Bar struct {
	progress *Progress
	subject  string
	now      func() time.Time

	mu             sync.Mutex
	started, drawn time.Time
}

// NewBar returns a Bar that draws nothing until Set is called.
func NewBar(progress *Progress, subject string, now func() time.Time) *Bar {
	return &Bar{progress: progress, subject: subject, now: now}
}

// Set shows that done of total bytes were transferred. total is an estimate, or 0 if it is unknown.
func (b *Bar) Set(done, total int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.now()
	if b.started.IsZero() {
		b.started = now
	}
	if now.Sub(b.drawn) < barInterval {
		return
	}
	b.drawn = now

	format := bytesize.Progress
	if b.progress.live {
		format = barText
	}
	b.progress.UpdateLive(b.subject, format(done, total, now.Sub(b.started)))
}

// Counter returns a writer that calls Set with the number of bytes that were written to it.
func (b *Bar) Counter(total int64) io.Writer { return &counter{bar: b, total: total} }

type counter struct {
	bar         *Bar
	done, total int64
}

func (c *counter) Write(p []byte) (int, error) {
	c.done += int64(len(p))
	c.bar.Set(c.done, c.total)
	return len(p), nil
}

// Describe shows a text instead of the bar, for a step whose progress is unknown.
func (b *Bar) Describe(text string) { b.progress.UpdateLive(b.subject, text) }

// Clear erases the bar. It must be called at the end.
func (b *Bar) Clear() { b.progress.Done(b.subject, "") }

// Reset erases the bar, and prepares it for another transfer.
func (b *Bar) Reset() {
	b.mu.Lock()
	defer b.mu.Unlock()

	b.started = time.Time{}
	b.Clear()
}

func barText(done, total int64, elapsed time.Duration) string {
	text := bytesize.Progress(done, total, elapsed)
	if total <= 0 {
		return text
	}

	part := float64(done) / float64(max(total, done))
	return fmt.Sprintf("[%-*s] %3d%%  %s", barWidth, strings.Repeat("=", int(part*barWidth)), int(part*100), text)
}
