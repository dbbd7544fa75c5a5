package output

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skein-dev/skein/cli/internal/textutil"
)

// minLogInterval is the time from which an operation shows its progress without a terminal. The
// interval grows to a tenth of the time so far, so that an hour takes about 65 lines.
const minLogInterval = 2 * time.Second

// A periodicLog holds the lines of a Progress that are not due yet. Progress.mu guards it.
type periodicLog struct {
	pending map[string]string // the latest line, by subject
	started time.Time
	timer   *time.Timer // nil while no line is pending
}

// cancel discards the pending line of a subject.
func (l *periodicLog) cancel(subject string) {
	delete(l.pending, subject)
	if len(l.pending) == 0 && l.timer != nil {
		l.timer.Stop()
		l.timer = nil
	}
}

// logLater replaces the pending line of a subject. The caller holds p.mu.
func (p *Progress) logLater(subject, line string) {
	l := &p.log
	l.pending[subject] = line
	if l.timer != nil {
		return
	}

	if l.started.IsZero() {
		l.started = time.Now()
	}
	l.timer = time.AfterFunc(max(minLogInterval, time.Since(l.started)/10), p.logPending)
}

func (p *Progress) logPending() {
	p.mu.Lock()
	defer p.mu.Unlock()

	// Several subjects may wait for the same pull.
	for _, line := range slices.Compact(slices.Sorted(maps.Values(p.log.pending))) {
		fmt.Fprintln(p.w, textutil.Sanitize(line))
	}
	clear(p.log.pending)
	p.log.timer = nil
}
