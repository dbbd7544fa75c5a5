package output

import (
	"fmt"
	"time"

	"github.com/skein-dev/skein/cli/internal/textutil"
)

// minLogInterval is for how long a Progress without a terminal prints nothing while it has a subject.
// The interval grows to a tenth of the time so far, so that an hour takes about 65 lines.
const minLogInterval = 2 * time.Second

// A periodicLog times the lines that stand for the summary of a terminal. Progress.mu guards it.
type periodicLog struct {
	started time.Time
	timer   *time.Timer // nil while there is no subject
}

func (l *periodicLog) interval() time.Duration { return max(minLogInterval, time.Since(l.started)/10) }

// postpone restarts the interval after another line.
func (l *periodicLog) postpone() {
	if l.timer != nil {
		l.timer.Reset(l.interval())
	}
}

// scheduleLog runs the timer for as long as there is something to show. The caller holds p.mu.
func (p *Progress) scheduleLog() {
	l := &p.log
	isActive := len(p.order) > 0 || len(p.pullLines) > 0
	switch {
	case isActive && l.timer == nil:
		if l.started.IsZero() {
			l.started = time.Now()
		}
		l.timer = time.AfterFunc(l.interval(), p.logSummary)
	case !isActive && l.timer != nil:
		l.timer.Stop()
		l.timer = nil
	}
}

// logSummary prints the first line of what a terminal would show. A pull explains a wait best.
func (p *Progress) logSummary() {
	p.mu.Lock()
	defer p.mu.Unlock()

	lines := p.activePullLines()
	if len(lines) == 0 {
		for _, subject := range p.order {
			lines = append(lines, subject+": "+p.summaries[subject])
		}
	}
	if len(lines) == 0 {
		return // the timer was stopped too late
	}

	text := lines[0]
	if len(lines) > 1 {
		text += fmt.Sprintf(", and %d more", len(lines)-1)
	}
	fmt.Fprintf(p.w, "%s (after %v)\n", textutil.Sanitize(text), time.Since(p.log.started).Round(time.Second))
	p.log.postpone()
}
