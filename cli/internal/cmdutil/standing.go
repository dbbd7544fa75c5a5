package cmdutil

import (
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/skein-dev/skein/cli/internal/textutil"
)

// A StandingWarning describes a project's files or settings, so every apply would repeat it.
type StandingWarning struct {
	At   string // the file and line, or ""; a warning that moves to another line is not new
	Text string
	Hint string

	NeedsAction bool // it is printed even if it is not new
}

// WarnIfNew prints the warnings that are not among s.ShownWarnings, and adds all to s.StandingWarnings.
// A text that occurs at more places than before is new.
func (s *Session) WarnIfNew(warnings ...StandingWarning) {
	places := map[string]int{}
	for _, w := range warnings {
		places[w.Text]++
	}

	for _, w := range warnings {
		if !w.NeedsAction && !s.addStanding(w.Text, places[w.Text]) {
			continue
		}

		text := s.Qualify(w.Text)
		if w.At != "" {
			text = w.At + ": " + text
		}
		fmt.Fprintf(s.Stderr, "warning: %s\n", textutil.Sanitize(text))
		if w.Hint != "" {
			fmt.Fprintf(s.Stderr, "hint: %s\n", textutil.Sanitize(s.QualifyHint(w.Hint)))
		}
	}
}

// NoteIfNew is like WarnIfNew for a note.
func (s *Session) NoteIfNew(text string) {
	if s.addStanding(text, 1) {
		fmt.Fprintf(s.Stderr, "note: %s\n", textutil.Sanitize(text))
	}
}

func (s *Session) addStanding(text string, places int) (isNew bool) {
	digest := crc32.ChecksumIEEE(fmt.Append(nil, places, " ", text))
	s.StandingWarnings = append(s.StandingWarnings, digest)
	_, shown := slices.BinarySearch(s.ShownWarnings, digest)
	return !shown
}

// Standing returns warnings that have only a text.
func Standing(texts []string) []StandingWarning {
	warnings := make([]StandingWarning, len(texts))
	for i, text := range texts {
		warnings[i].Text = text
	}
	return warnings
}
