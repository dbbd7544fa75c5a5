package kind

import (
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	placement "github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/internal/printable"
)

// Facts is where a kind asks for what explains an object beside the object itself.
type Facts interface {
	// Pods are those that an object makes, the stopping ones too; of a Service, that it selects; of
	// a claim, that have a node and use it; of a node, that are on it.
	Pods(of Object) []*corev1.Pod
	// Owned are the objects of a kind that an object controls.
	Owned(by Object, kind string) []Object
	// Owner is the object that controls another, nil if it is gone.
	Owner(of Object) Object
	// All are the objects of a kind, of all namespaces.
	All(kind string) []Object
	// Scaler is what sets how many replicas an object asks for, nil if a person does.
	Scaler(of Object) Object
	// Explain explains another object.
	Explain(other Object) *Explanation
	// LastEvent is the newest message of one reason about an object, empty if there is none.
	LastEvent(about Object, reason string) string
	// Record is what the node of a Pod has written down of it, nil if nothing. missing says why
	// it could not be asked.
	Record(pod *corev1.Pod) (r *Record, missing string)
	// Refused says why no node takes a Pod now, nil if one does. known is false where nobody can
	// tell.
	Refused(pod *corev1.Pod) (why *placement.Refusal, known bool)
	// Held lists what the leader holds back of a node.
	Held(node string) []Held
	// Leaderless says what is known of a node while there is no leader, nil if there is one.
	Leaderless(node string) *Leaderless
}

// Held is something that the leader holds back.
type Held struct {
	Why   string
	Since time.Time
	Until time.Time
	Open  bool // it may last longer
}

// Leaderless is what is known of a node while no leader judges it.
type Leaderless struct {
	Since  time.Time // zero: nobody knows
	Silent string    // the node that asks it and gets no answer, empty if it answers
}

// An Explanation is why an object is as it is.
type Explanation struct {
	Object  string   `json:"object"` // "pod/web-1"
	State   string   `json:"state"`  // how it is, in a sentence
	Matters []Matter `json:"matters"`
	// Missing says what could not be asked, empty if all could.
	Missing string `json:"missing,omitempty"`

	// What the matters were made from, for programs.
	Placed    *Placed      `json:"placed,omitempty"`
	InsteadOf *ReplacedPod `json:"insteadOf,omitempty"`
	Record    *Record      `json:"record,omitempty"`

	Now time.Time `json:"-"`
}

// Add adds a matter. Its lines are broken between words.
func (e *Explanation) Add(about string, at time.Time, title string, lines ...string) {
	e.Matters = append(e.Matters, Matter{About: about, At: at, Title: title, Lines: lines})
}

// Sort puts the newest matter first. Of one moment the first that was added stays so.
func (e *Explanation) Sort() {
	slices.SortStableFunc(e.Matters, func(a, b Matter) int { return b.At.Compare(a.At) })
}

// width is how long a line is for people.
const width = 80

// verbatim begins a line that somebody else wrote: it is not broken.
const verbatim = "| "

// String is the explanation as people read it.
func (e *Explanation) String() string {
	var b strings.Builder
	wrap(&b, e.State, 0)
	for _, m := range e.Matters {
		b.WriteByte('\n')
		wrap(&b, m.Title, 0)
		for _, line := range m.Lines {
			wrap(&b, line, 2)
		}
	}
	if e.Missing != "" {
		b.WriteByte('\n')
		wrap(&b, e.Missing, 0)
	}
	return b.String()
}

// wrap writes a line with its own indent and more, broken between words.
func wrap(b *strings.Builder, line string, indent int) {
	line = printable.Escape(line)
	text := strings.TrimLeft(line, " ")
	indent += len(line) - len(text)
	pad := strings.Repeat(" ", indent)
	if strings.HasPrefix(text, verbatim) || indent+utf8.RuneCountInString(text) <= width {
		b.WriteString(pad + strings.TrimRight(text, " ") + "\n")
		return
	}
	at := 0
	for i, word := range unbroken(text) {
		n := utf8.RuneCountInString(word)
		switch {
		case i == 0:
			b.WriteString(pad)
			at = indent
		case at+1+n > width:
			b.WriteString("\n" + pad + "  ")
			at = indent + 2
		default:
			b.WriteByte(' ')
			at++
		}
		b.WriteString(word)
		at += n
	}
	b.WriteByte('\n')
}

// unbroken splits a text where its lines may end: between words, but not within a command that is
// quoted, which is to be copied.
func unbroken(text string) []string {
	var parts []string
	command := false
	for _, word := range strings.Fields(text) {
		if command {
			parts[len(parts)-1] += " " + word
		} else {
			parts = append(parts, word)
		}
		if begins := strings.HasSuffix(word, `"skein`); begins || command {
			command = begins || !strings.Contains(word, `"`)
		}
	}
	return parts
}

// When tells a time, and how long ago it was.
func (e *Explanation) When(t time.Time) string {
	ago := e.Now.Sub(t)
	layout := "15:04:05"
	if ago > 20*time.Hour {
		layout = "Jan 2 15:04:05"
	}
	return t.UTC().Format(layout) + " UTC (" + duration.HumanDuration(max(0, ago)) + " ago)"
}

// SpellTime is a duration as people say it: 300ms, 1.5s, 12s, 3m20s.
func SpellTime(d time.Duration) string {
	switch d = max(0, d); {
	case d < time.Second:
		return fmt.Sprintf("%dms", d.Milliseconds())
	case d < 10*time.Second:
		return fmt.Sprintf("%.1fs", d.Seconds())
	}
	return duration.HumanDuration(d)
}

// Quote are lines that somebody else wrote.
func Quote(indent string, lines []string) []string {
	out := make([]string, 0, len(lines))
	for _, l := range lines {
		out = append(out, indent+verbatim+ClipTo(OneLine(strings.ReplaceAll(l, "\t", "    ")), 300))
	}
	return out
}

// Count says how many there are of a thing.
func Count(n int, what string) string {
	if n == 1 {
		return "1 " + what
	}
	return fmt.Sprintf("%d %ss", n, what)
}

// Rows aligns cells in columns, two spaces apart. It escapes control characters.
func Rows(rows [][]string) []string {
	var widths []int
	for _, row := range rows {
		for i, cell := range row {
			if i == len(widths) {
				widths = append(widths, 0)
			}
			widths[i] = max(widths[i], utf8.RuneCountInString(printable.Escape(cell)))
		}
	}
	out := make([]string, 0, len(rows))
	for _, row := range rows {
		var b strings.Builder
		for i, cell := range row {
			cell = printable.Escape(cell)
			b.WriteString(cell + strings.Repeat(" ", widths[i]-utf8.RuneCountInString(cell)+2))
		}
		out = append(out, strings.TrimRight(b.String(), " "))
	}
	return out
}

// Verdict tells how a node was lost: who missed it, who asked, and how long it took.
func (e *Explanation) Verdict(node, evidence string, at, ready time.Time) []string {
	var lines []string
	if !at.IsZero() {
		lines = append(lines, fmt.Sprintf("%s was declared lost at %s:", node, e.When(at)))
	}
	lines = append(lines, "  "+evidence)
	if !ready.IsZero() && !at.IsZero() && ready.After(at) {
		lines = append(lines, "This Pod was ready "+SpellTime(ready.Sub(at))+" after that.")
	}
	return lines
}
