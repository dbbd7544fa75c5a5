package volume

import (
	"fmt"
	"strings"

	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// mirrorsText returns the node and state of each copy of a mirrored volume other than the primary.
// It adds (!) if explainMarks prints a problem.
func mirrorsText(m *skeinv1.VolumeMirrorInfo) string {
	if hasOneCopy(m) {
		return "one copy"
	}

	var out []string
	for i, c := range m.GetCopies() {
		if i > 0 {
			out = append(out, textutil.Sanitize(c.GetNode())+nodeStatusSuffix(c.GetNodeStatus())+": "+copyState(c))
		}
	}
	text := textutil.OrNone(strings.Join(out, ", "))
	if m.GetProblem() != "" {
		text += " (!)"
	}
	return text
}

// hasOneCopy reports whether a volume has no mirror and is not meant to have one now.
func hasOneCopy(m *skeinv1.VolumeMirrorInfo) bool {
	return len(m.GetCopies()) == 1 && m.GetProblem() == ""
}

// primaryRestored reports whether a volume waits because its primary's disk was restored. m may be
// nil.
func primaryRestored(m *skeinv1.VolumeMirrorInfo) bool {
	copies := m.GetCopies()
	return len(copies) > 0 && copies[0].GetState() == "restored"
}

// primaryFull reports whether a volume's writes wait for disk space. m may be nil.
func primaryFull(m *skeinv1.VolumeMirrorInfo) bool {
	copies := m.GetCopies()
	return len(copies) > 0 && copies[0].GetFull()
}

func copyState(c *skeinv1.MirrorCopyInfo) string {
	if c.GetFull() {
		return textutil.Sanitize(c.GetState()) + " (disk full)"
	}
	if c.GetState() == "resyncing" {
		return fmt.Sprintf("resyncing %d%%", c.GetResyncPercent())
	}
	return textutil.Sanitize(c.GetState())
}

// printMirror prints the details of a mirrored volume. m may be nil.
func printMirror(line func(name, text string), m *skeinv1.VolumeMirrorInfo) {
	if m == nil {
		return
	}
	text := "yes"
	switch {
	case hasOneCopy(m):
		text = "one copy"
	case m.GetThin():
		text += "; the copies take only the space of their data"
	}
	if m.GetFlushLatencyUs() > 0 {
		text += fmt.Sprintf("; a flush takes %.1f ms on average", float64(m.GetFlushLatencyUs())/1000)
	}
	line("Mirrored", text)
	for _, c := range m.GetCopies() {
		text := textutil.Sanitize(c.GetNode()) + nodeStatusSuffix(c.GetNodeStatus()) + ", " + copyState(c)
		if c.GetStaleSince() > 0 {
			text += "; lacks the writes after " + formatDate(c.GetStaleSince())
		}
		if c.GetProblem() != "" && !c.GetFull() {
			text += "; " + textutil.Sanitize(c.GetProblem())
		}
		line("Copy", text+describeChecks(c))
	}
	for _, advice := range m.GetDamage() {
		text := advice.GetText()
		if advice.GetCommand() != "" {
			text += `, run "` + advice.GetCommand() + `"`
		}
		line("Damage", textutil.Sanitize(text))
	}
	if m.GetProblem() != "" {
		line("Problem", "too few current copies: "+textutil.Sanitize(m.GetProblem()))
	}
}

// scrubIntervalSeconds counts from the last scrub, or from the creation of the copy.
const scrubIntervalSeconds = 7 * 24 * 60 * 60

// describeChecks continues the description of a copy with what its checksums have revealed.
func describeChecks(c *skeinv1.MirrorCopyInfo) (text string) {
	if c.GetDamagedBytes() > 0 {
		text += "; " + bytesize.BinaryWithUnit(c.GetDamagedBytes()) + " damaged"
	}
	if c.GetRepairedBytes() > 0 {
		text += "; " + bytesize.BinaryWithUnit(c.GetRepairedBytes()) + " repaired"
	}
	if c.GetLastScrub() > 0 {
		text += "; scrub due " + formatDate(c.GetLastScrub()+scrubIntervalSeconds)
	}
	return text
}
