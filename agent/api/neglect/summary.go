package neglect

import "fmt"

// A kind describes the same chore in several projects.
type kind struct {
	text   string // follows "3 projects"
	remedy string
}

// Summarize merges the notes of each kind that concerns several projects.
func Summarize(notes []Note) []Note {
	projects := map[*kind][]string{}
	for _, n := range notes {
		projects[n.kind] = append(projects[n.kind], n.Namespace)
	}

	var summary []Note
	merged := map[*kind]bool{}
	for _, n := range notes {
		names := projects[n.kind]
		switch {
		case n.kind == nil, len(names) == 1:
			summary = append(summary, n)
		case !merged[n.kind]:
			merged[n.kind] = true
			text := fmt.Sprintf("%d projects %s (%s)", len(names), n.kind.text, abbreviate(names))
			summary = append(summary, Note{Topic: n.Topic, Text: text, Remedy: n.kind.remedy})
		}
	}
	return summary
}
