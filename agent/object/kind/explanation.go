package kind

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	placement "github.com/skein-dev/skein/agent/scheduling"
	"github.com/skein-dev/skein/internal/text/printable"
)

// Facts gives a kind's Explain function access to information beyond the object itself.
type Facts interface {
	// Pods returns the Pods related to an object, including terminating ones. These are the Pods
	// that a workload creates, the Pods that a Service selects, the scheduled Pods that use a
	// claim, or the Pods on a node.
	Pods(obj Object) []*corev1.Pod
	// Owned returns the objects of a kind that owner controls.
	Owned(owner Object, kind string) []Object
	// Owner returns an object's controller, or nil if it no longer exists.
	Owner(obj Object) Object
	// All returns the objects of a kind in all namespaces.
	All(kind string) []Object
	// Scaler returns the autoscaler that sets an object's replica count, or nil.
	Scaler(obj Object) Object
	// Explain explains another object.
	Explain(other Object) *Explanation
	// LastEvent returns the message of an object's newest Event with the given reason, or "".
	LastEvent(about Object, reason string) string
	// Record returns the node's record of a Pod, or nil. missing is why the node could not be
	// queried.
	Record(pod *corev1.Pod) (r *Record, missing string)
	// Refused returns why a Pod currently fits on no node, or nil if it fits. known is false if
	// that cannot be determined.
	Refused(pod *corev1.Pod) (why *placement.Refusal, known bool)
	// Held lists the actions on a node that the leader is delaying.
	Held(node string) []Held
	// Leaderless returns what is known about a node while there is no leader. It returns nil if
	// there is a leader.
	Leaderless(node string) *Leaderless
	// PodRange returns the range of the cluster's Pod addresses.
	PodRange() netip.Prefix
}

// Held is an action that the leader is delaying.
type Held struct {
	Why   string
	Since time.Time
	Until time.Time
	Open  bool // the delay may extend past Until
}

// Leaderless is what is known about a node while there is no leader.
type Leaderless struct {
	Since  time.Time // when the leader was lost; zero if unknown
	Silent string    // a node from which this node is unreachable; empty if this node responds
}

// An Explanation describes an object's state and the reasons for it.
type Explanation struct {
	Object   string    `json:"object"` // "pod/web-1"
	State    string    `json:"state"`  // one-sentence summary
	Findings []Finding `json:"matters"`
	// Missing describes the sources that could not be queried, if any.
	Missing string `json:"missing,omitempty"`

	// The data behind the findings, for use by programs.
	Placed    *Placement   `json:"placed,omitempty"`
	InsteadOf *ReplacedPod `json:"insteadOf,omitempty"`
	Record    *Record      `json:"record,omitempty"`

	Now time.Time `json:"-"`
}

// Add appends a finding. Its lines are word-wrapped when printed.
func (e *Explanation) Add(about string, at time.Time, title string, lines ...string) {
	e.Findings = append(e.Findings, Finding{About: about, At: at, Title: title, Lines: lines})
}

// Sort orders the findings newest first, keeping the order of those with equal times.
func (e *Explanation) Sort() {
	slices.SortStableFunc(e.Findings, func(a, b Finding) int { return b.At.Compare(a.At) })
}

// width is the column at which text is wrapped.
const width = 80

// verbatim is the prefix of quoted output, which is never wrapped.
const verbatim = "| "

// String formats the explanation for display.
func (e *Explanation) String() string {
	var b strings.Builder
	wrap(&b, e.State, 0)
	for _, m := range e.Findings {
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

// wrap writes a word-wrapped line, adding indent to the line's own indentation.
func wrap(b *strings.Builder, line string, indent int) {
	line = printable.Escape(line)
	text := strings.TrimLeft(line, " ")
	indent += len(line) - len(text)
	pad := strings.Repeat(" ", indent)
	if strings.HasPrefix(text, verbatim) || indent+utf8.RuneCountInString(text) <= width {
		b.WriteString(pad + strings.TrimRight(text, " ") + "\n")
		return
	}
	col := 0
	for i, word := range splitWords(text) {
		n := utf8.RuneCountInString(word)
		switch {
		case i == 0:
			b.WriteString(pad)
			col = indent
		case col+1+n > width:
			b.WriteString("\n" + pad + "  ")
			col = indent + 2
		default:
			b.WriteByte(' ')
			col++
		}
		b.WriteString(word)
		col += n
	}
	b.WriteByte('\n')
}

// splitWords splits text at the points where a line may break: between words, but not inside a
// quoted skein command, which must remain easy to copy.
func splitWords(text string) []string {
	var parts []string
	command := false
	for _, word := range strings.Fields(text) {
		if command {
			parts[len(parts)-1] += " " + word
		} else {
			parts = append(parts, word)
		}
		if opens := strings.HasSuffix(word, `"skein`); opens || command {
			command = opens || !strings.Contains(word, `"`)
		}
	}
	return parts
}

// When formats a time together with its age.
func (e *Explanation) When(t time.Time) string {
	ago := e.Now.Sub(t)
	layout := "15:04:05"
	if ago > 20*time.Hour {
		layout = "Jan 2 15:04:05"
	}
	return t.UTC().Format(layout) + " UTC (" + duration.HumanDuration(max(0, ago)) + " ago)"
}

// FormatDuration formats a duration for display: 300ms, 1.5s, 12s, 3m20s.
func FormatDuration(d time.Duration) string {
	d = max(0, d)
	switch {
	case d < time.Second:
		return fmt.Sprintf("%dms", d.Milliseconds())
	case d < 10*time.Second:
		return fmt.Sprintf("%.1fs", d.Seconds())
	}
	return duration.HumanDuration(d)
}

// Quote marks lines as verbatim output.
func Quote(indent string, lines []string) []string {
	out := make([]string, 0, len(lines))
	for _, l := range lines {
		out = append(out, indent+verbatim+ClipTo(OneLine(strings.ReplaceAll(l, "\t", "    ")), 300))
	}
	return out
}

// Count formats a number with a noun, pluralized if needed.
func Count(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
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

// Verdict returns lines that describe a node's loss: when the node was declared lost, the evidence,
// and how long the replacement Pod took to become ready.
func (e *Explanation) Verdict(node, evidence string, lostAt, ready time.Time) []string {
	var lines []string
	if !lostAt.IsZero() {
		lines = append(lines, fmt.Sprintf("%s was declared lost at %s:", node, e.When(lostAt)))
	}
	lines = append(lines, "  "+evidence)
	if !ready.IsZero() && !lostAt.IsZero() && ready.After(lostAt) {
		lines = append(lines, "This Pod became ready "+FormatDuration(ready.Sub(lostAt))+" later.")
	}
	return lines
}
