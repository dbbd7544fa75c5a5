package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/text/fold"
)

// NamespacesIn returns the test for namespaces that package fold needs.
func NamespacesIn(store *state.Store) func(string) bool {
	return func(name string) bool {
		_, exists := store.Get(state.Key{Kind: object.KindNamespace, Name: name})
		return exists
	}
}

// FoldProblems folds the similar problems that have the same cause. The causes come first, and a
// problem that stands alone precedes the folded ones.
func FoldProblems(problems []Problem, isNamespace func(string) bool) []fold.Group {
	messages := make([]fold.Message, len(problems))
	for i, p := range problems {
		messages[i] = fold.Message{Text: p.Summary, Class: fmt.Sprint(p.Cause, p.Transient)}
	}

	rank := func(g fold.Group) int {
		rank := min(len(g.Others), 1)
		if problems[g.First].Cause != "" {
			rank += 2
		}
		return rank
	}
	groups := fold.Groups(messages, isNamespace)
	slices.SortStableFunc(groups, func(a, b fold.Group) int { return cmp.Compare(rank(a), rank(b)) })
	return groups
}

// Verdict describes an overview that has no problems.
func (o *Overview) Verdict() string {
	switch o.UnknownVolumes {
	case 0:
		return "No problems found"
	case 1:
		return "1 volume is unknown to the cluster"
	}
	return fmt.Sprintf("%d volumes are unknown to the cluster", o.UnknownVolumes)
}

// findings formats the problems, the warnings and the notes.
func (o *Overview) findings() string {
	var b strings.Builder
	if len(o.Problems) == 0 {
		b.WriteString("\n" + o.Verdict() + ".\n")
	}

	problems := FoldProblems(o.Problems, o.isNamespace)
	warnings := fold.Groups(fold.Messages(o.Warnings), o.isNamespace)
	notes := fold.Groups(fold.Messages(o.Notes), o.isNamespace)
	writeSection(&b, "Problems", o.Summaries, problems)
	writeSection(&b, "Warnings", o.Warnings, warnings)
	writeSection(&b, "Notes", o.Notes, notes)

	isFolded := func(g fold.Group) bool { return len(g.Others) > 0 }
	if o.Abridged || slices.ContainsFunc(slices.Concat(problems, warnings, notes), isFolded) {
		b.WriteString("\nSimilar lines are folded; \"skein status -o json\" lists them all.\n")
	}
	return b.String()
}

func writeSection(b *strings.Builder, title string, lines []string, groups []fold.Group) {
	if len(groups) > 0 {
		b.WriteString("\n" + title + ":\n")
	}
	for _, g := range groups {
		b.WriteString("  " + lines[g.First] + "\n")
		if len(g.Others) > 0 {
			b.WriteString("    and " + g.Summary + "\n")
		}
	}
}
