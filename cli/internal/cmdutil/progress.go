package cmdutil

import (
	"io"

	"github.com/skein-dev/skein/cli/internal/output"
)

// NewProgress returns a display on standard error. It shows nothing if the command has --quiet.
func (s *Session) NewProgress() *output.Progress {
	if s.Quiet {
		return output.NewProgress(io.Discard, false, s.Columns)
	}
	return output.NewProgress(s.Redraw, s.ErrTTY, s.Columns)
}

// NewBar returns a bar on a display of its own.
func (s *Session) NewBar(action string) *output.Bar {
	return output.NewBar(s.NewProgress(), action, s.Now)
}
