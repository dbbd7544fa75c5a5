package output

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/text/textwrap"
)

// Progress displays the progress of a change. On a terminal, it redraws a summary line and one line
// per image pull below the permanent output. Without a terminal, it prints one line per update,
// and repeats the summary during a long silence.
// Several concurrent waits may share one Progress.
type Progress struct {
	w       io.Writer
	live    bool
	columns func() int // returns the terminal width; called for each redraw

	mu        sync.Mutex
	summaries map[string]string
	order     []string
	last      map[string]string   // last line per subject, to suppress repeats
	pullLines map[string][]string // image pull lines per subject
	pulls     map[string]bool     // pulls shown as in progress, by node and image
	drawn     int                 // number of lines to erase
	log       periodicLog
}

func NewProgress(w io.Writer, live bool, columns func() int) *Progress {
	return &Progress{
		w: w, live: live, columns: columns, summaries: map[string]string{}, last: map[string]string{},
		pullLines: map[string][]string{}, pulls: map[string]bool{},
	}
}

// Update shows a new line or summary for subject. Empty strings are ignored.
func (p *Progress) Update(subject, line, summary string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	line, summary = textutil.Sanitize(strings.TrimRight(line, "\n")), textutil.Sanitize(summary)
	if !p.live && line == "" {
		line = summary
	}
	p.update(subject, line, summary)
}

// UpdateLive shows a summary that changes too often for a log. Without a terminal, it is printed only
// during a long silence.
func (p *Progress) UpdateLive(subject, summary string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.update(subject, "", textutil.Sanitize(summary))
}

func (p *Progress) update(subject, line, summary string) {
	p.erase()
	p.print(subject, line)
	if summary != "" {
		if _, ok := p.summaries[subject]; !ok {
			p.order = append(p.order, subject)
		}
		p.summaries[subject] = summary
	}
	p.draw()
}

// HasShown reports whether a line or a summary has been shown for subject.
func (p *Progress) HasShown(subject string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.last[subject] != "" || p.summaries[subject] != ""
}

// Done removes subject from the summary and prints last as a permanent line.
func (p *Progress) Done(subject, last string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.erase()
	p.print(subject, last)
	delete(p.summaries, subject)
	delete(p.pullLines, subject)
	p.order = slices.DeleteFunc(p.order, func(s string) bool { return s == subject })
	p.draw()
}

func (p *Progress) print(subject, line string) {
	if line == "" || p.last[subject] == line {
		return
	}
	p.last[subject] = line
	if first, _, _ := strings.Cut(line, " "); !strings.Contains(first, "/") {
		line = subject + ": " + line // lines about a Pod already start with its name
	}
	fmt.Fprintln(p.w, strings.ReplaceAll(textutil.Sanitize(line), "\n", "\n  "))
	p.log.postpone()
}

func (p *Progress) erase() {
	for ; p.drawn > 0; p.drawn-- {
		fmt.Fprint(p.w, "\r\x1b[2K")
		if p.drawn > 1 {
			fmt.Fprint(p.w, "\x1b[1A")
		}
	}
}

func (p *Progress) draw() {
	if !p.live {
		p.scheduleLog()
		return
	}
	// Leave the last column empty: a full line would wrap, which \r cannot undo.
	var lines []string
	for _, line := range p.activePullLines() {
		lines = append(lines, textwrap.Truncate(line, max(20, p.columns()-1)))
	}
	parts := make([]string, len(p.order))
	for i, subject := range p.order {
		parts[i] = subject + " " + p.summaries[subject]
	}
	if len(parts) > 0 {
		lines = append(lines, textwrap.Truncate(strings.Join(parts, " · "), max(20, p.columns()-1)))
	}
	fmt.Fprint(p.w, textutil.Sanitize(strings.Join(lines, "\n")))
	p.drawn = len(lines)
}
