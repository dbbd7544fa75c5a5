package delivery

import (
	"fmt"
	"strings"
	"time"
	"unicode"
)

// The states of a message.
const (
	Firing   = "firing"
	Resolved = "resolved"
	Notice   = "notice" // reports an event; no Resolved message follows
	Test     = "test"
)

// A Message reports an event, or the beginning or the end of an incident. Its JSON form is part of
// the body that webhooks receive.
type Message struct {
	ID        string    `json:"id"` // the same in both messages of an incident
	Status    string    `json:"status"`
	Cluster   string    `json:"cluster,omitempty"`
	Problem   string    `json:"problem,omitempty"` // the same in all incidents of a problem
	Namespace string    `json:"namespace,omitempty"`
	Object    string    `json:"object,omitempty"`
	Summary   string    `json:"summary"`
	Effects   []string  `json:"effects,omitempty"`
	Projects  []Project `json:"projects,omitempty"`
	Log       []string  `json:"log,omitempty"` // the last lines of a service that has failed
	Remedy    string    `json:"remedy,omitempty"`
	Silence   string    `json:"-"` // the command that silences the problem
	Since     time.Time `json:"since,omitzero"`
	Ended     time.Time `json:"ended,omitzero"`
}

// A Project is the effect of an incident on one project.
type Project struct {
	Name    string `json:"name"`
	Summary string `json:"summary"`
	Ongoing bool   `json:"ongoing,omitempty"` // the project has not recovered
}

const (
	maxTitle   = 100
	timeLayout = "Jan 2 15:04:05 UTC"
)

// Title returns a single line for a subject or a lock screen.
func (m *Message) Title() string {
	prefix := ""
	if m.Cluster != "" {
		prefix = "[" + m.Cluster + "] "
	}
	if m.Status == Resolved {
		prefix += "Resolved: "
	}

	// In a header, "=?" begins an encoded word, which may decode to any character.
	headline := strings.ReplaceAll(m.subject(), "=?", "= ?")
	return Line(prefix+strings.Join(strings.Fields(headline), " "), maxTitle)
}

// subject returns the headline. For a node, the state of the projects replaces its details.
func (m *Message) subject() string {
	aboutNode := m.Namespace == "" || m.Status == Notice
	if len(m.Projects) == 0 || !aboutNode {
		return m.headline()
	}

	var disrupted, recovered, states []string
	for _, p := range m.Projects {
		if p.Ongoing {
			disrupted = append(disrupted, p.Name)
		} else {
			recovered = append(recovered, p.Name)
		}
	}
	if len(disrupted) > 0 {
		states = append(states, "disrupted: "+strings.Join(disrupted, ", "))
	}
	if len(recovered) > 0 {
		states = append(states, "recovered: "+strings.Join(recovered, ", "))
	}

	text, _, _ := strings.Cut(m.headline(), ": ")
	return text + " (" + strings.Join(states, "; ") + ")"
}

func (m *Message) projectList() string {
	if len(m.Projects) == 0 {
		return ""
	}

	var b strings.Builder
	b.WriteString("\nImpact:\n")
	for _, p := range m.Projects {
		b.WriteString("- " + p.Summary + "\n")
	}
	return b.String()
}

// headline returns the first clause of the summary, which omits details and advice.
func (m *Message) headline() string {
	text, _, _ := strings.Cut(m.Summary, "; ")
	text, _, _ = strings.Cut(text, ". ")
	return text
}

// Text returns the body as plain text.
func (m *Message) Text() string {
	var b strings.Builder
	switch m.Status {
	case Test:
		return m.Summary + "\n"
	case Resolved:
		fmt.Fprintf(&b, "This problem ended on %s, after %v:\n%s\n%s\nIncident %s\n",
			m.Ended.UTC().Format(timeLayout), max(0, m.Ended.Sub(m.Since)).Round(time.Second), m.headline(), m.projectList(), m.ID)
		return b.String()
	}
	b.WriteString(m.Summary + "\n")
	if m.Remedy != "" {
		b.WriteString("\nRun: " + m.Remedy + "\n")
	}
	b.WriteString(m.projectList())
	if len(m.Effects) > 0 {
		b.WriteString("\nRelated:\n- " + strings.Join(m.Effects, "\n- ") + "\n")
	}
	if len(m.Log) > 0 {
		// The prefix keeps a line from passing for a part of the message.
		b.WriteString("\nLast log lines:\n| " + strings.Join(m.Log, "\n| ") + "\n")
	}
	if m.Status == Notice {
		fmt.Fprintf(&b, "\nNotice %s, %s\n", m.ID, m.Since.UTC().Format(timeLayout))
		return b.String()
	}
	fmt.Fprintf(&b, "\nIncident %s, since %s\n", m.ID, m.Since.UTC().Format(timeLayout))
	if m.Silence != "" {
		b.WriteString("To silence further incidents: " + m.Silence + "\n")
	}
	return b.String()
}

// Line returns text as one line of valid UTF-8 without control characters. If the line is longer
// than limit bytes, Line shortens it and appends an ellipsis.
func Line(text string, limit int) string {
	return truncate(strings.Map(func(r rune) rune {
		if !unicode.IsGraphic(r) {
			return ' '
		}
		return r
	}, text), limit)
}

func truncate(text string, limit int) string {
	if len(text) <= limit {
		return text
	}
	return strings.ToValidUTF8(text[:limit-len("...")], "") + "..."
}
