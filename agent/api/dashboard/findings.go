package dashboard

import (
	"strings"

	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/internal/text/fold"
)

// A problem is a problem of "skein status" with the problems that it causes.
type problem struct {
	diagnose.Problem
	Link    string
	Effects []*problem // folded
	Caused  int        // the number of effects, including the folded ones

	Similar []*problem // folded into this one
	Folded  string     // describes Similar
}

// groupProblems returns the problems that no other problem explains, each with its effects, and their
// number before folding.
func groupProblems(all []diagnose.Problem, isNamespace func(string) bool) (roots []*problem, count int) {
	problems := make([]*problem, len(all))
	causes := map[string]*problem{}
	for i, p := range all {
		kind, name, _ := strings.Cut(p.Object, "/")
		problems[i] = &problem{Problem: p, Link: objectLink(kind, p.Namespace, name)}
		if p.Cause == "" {
			causes[p.ID] = problems[i]
		}
	}

	for _, g := range diagnose.FoldProblems(all, isNamespace) {
		p := problems[g.First]
		p.Folded = g.Summary
		for _, i := range g.Others {
			p.Similar = append(p.Similar, problems[i])
		}

		size := 1 + len(p.Similar)
		if cause := causes[p.Cause]; cause != nil {
			cause.Effects = append(cause.Effects, p)
			cause.Caused += size
		} else {
			roots = append(roots, p)
			count += size
		}
	}
	return roots, count
}

// A note is a note or a warning of "skein status".
type note struct {
	Text    string
	Similar []string // folded into this one
	Folded  string   // describes Similar
}

func foldNotes(texts []string, isNamespace func(string) bool) (notes []note) {
	for _, g := range fold.Groups(fold.Messages(texts), isNamespace) {
		n := note{Text: texts[g.First], Folded: g.Summary}
		for _, i := range g.Others {
			n.Similar = append(n.Similar, texts[i])
		}
		notes = append(notes, n)
	}
	return notes
}

// A factCell is a fact in the table of projects.
type factCell struct {
	fact
	Repeats bool // an earlier row has a similar reason
}

// A projectRow is a project in the overview.
type projectRow struct {
	*project
	HealthCell, SurvivesCell, UpdateCell factCell
}

func projectRows(projects []*project, isNamespace func(string) bool) []projectRow {
	column := func(factOf func(*project) fact) []factCell {
		cells := make([]factCell, len(projects))
		reasons := make([]fold.Message, len(projects))
		for i, p := range projects {
			cells[i].fact = factOf(p)
			reasons[i] = fold.Message{Text: p.Name + " " + cells[i].Why, Class: cells[i].Text}
		}

		for _, g := range fold.Groups(reasons, isNamespace) {
			for _, i := range g.Others {
				cells[i].Repeats = true
			}
		}
		return cells
	}
	health := column(func(p *project) fact { return p.Health })
	survives := column(func(p *project) fact { return p.Survives })
	update := column(func(p *project) fact { return p.Update })

	rows := make([]projectRow, len(projects))
	for i, p := range projects {
		rows[i] = projectRow{project: p, HealthCell: health[i], SurvivesCell: survives[i], UpdateCell: update[i]}
	}
	return rows
}
