package neglect

import (
	"fmt"
	"strings"
)

// maxSummarized limits the namespaces that a summary names.
const maxSummarized = 20

// A summary replaces the same note for many namespaces, which would hide the other notes.
type summary struct {
	text   string // follows the names of the namespaces
	remedy string
}

// summarize replaces more than maxNames notes that share a summary with one.
func summarize(notes []Note) (out []Note) {
	namespaces := map[*summary][]string{}
	for _, n := range notes {
		namespaces[n.summary] = append(namespaces[n.summary], n.Namespace)
	}

	for _, n := range notes {
		switch names := namespaces[n.summary]; {
		case n.summary == nil, len(names) <= maxNames:
			out = append(out, n)
		case n.Namespace == names[0]:
			out = append(out, Note{Topic: n.Topic, Text: joinNamespaces(names) + " " + n.summary.text, Remedy: n.summary.remedy})
		}
	}
	return out
}

func joinNamespaces(names []string) string {
	if more := len(names) - maxSummarized; more > 1 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxSummarized], ", "), more)
	}
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " and " + names[last]
}
