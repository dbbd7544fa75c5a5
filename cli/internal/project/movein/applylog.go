package movein

import (
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
)

// A lineWriter adds a prefix to whole lines, until done is closed.
type lineWriter struct {
	mu     *sync.Mutex // shared by the writers to one destination
	to     io.Writer
	prefix string
	done   <-chan struct{}
}

func (w *lineWriter) Write(b []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	select {
	case <-w.done:
		return len(b), nil
	default:
	}

	for line := range strings.Lines(string(b)) {
		fmt.Fprint(w.to, textutil.Sanitize(w.prefix+line))
	}
	return len(b), nil
}

// A warningFilter is the standard error of an inner apply. It passes the warnings that the plan has not
// shown, each once and with its hint. The other lines describe a release, which the move reports itself.
type warningFilter struct {
	to io.Writer

	mu     sync.Mutex
	shown  map[string]bool
	passed bool // the last line
}

// newWarningFilter returns the filter for the session of an apply whose plan had the given notes.
func newWarningFilter(s *cmdutil.Session, to io.Writer, notes []string) *warningFilter {
	f := &warningFilter{to: to, shown: map[string]bool{"": true}} // see planNote
	for _, note := range notes {
		f.shown[textutil.Sanitize(s.Qualify(note))] = true
	}
	return f
}

func (f *warningFilter) Write(b []byte) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()

	for line := range strings.Lines(string(b)) {
		if text, isWarning := strings.CutPrefix(line, "warning: "); isWarning {
			note := planNote(strings.TrimSuffix(text, "\n"))
			f.passed = !f.shown[note]
			f.shown[note] = true
		} else if !strings.HasPrefix(line, "hint: ") {
			f.passed = false
		}

		if f.passed {
			fmt.Fprint(f.to, line)
		}
	}
	return len(b), nil
}
