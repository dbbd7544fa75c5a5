package dashboard

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/api/diagnose"
)

func isApp(name string) bool { return strings.HasPrefix(name, "app") }

func TestSimilarProblemsShareACard(t *testing.T) {
	t.Parallel()
	all := []diagnose.Problem{{ID: "n2", Summary: "node n2 is not ready"}}
	for i := range 30 {
		all = append(all,
			diagnose.Problem{ID: fmt.Sprint("pull", i), Summary: fmt.Sprintf("app%d/web cannot pull its image", i)},
			diagnose.Problem{ID: fmt.Sprint("copy", i), Summary: fmt.Sprintf("app%d/db has one copy", i), Cause: "n2"},
		)
	}

	roots, count := groupProblems(all, isApp)
	if len(roots) != 2 || count != 31 {
		t.Fatalf("got %d cards for %d problems, want 2 for 31", len(roots), count)
	}
	if node := roots[0]; node.Caused != 30 || len(node.Effects) != 1 {
		t.Errorf("the node has %d lines for %d effects, want 1 for 30", len(node.Effects), node.Caused)
	}
	if got := len(roots[1].Similar); got != 29 {
		t.Errorf("the second card has %d similar problems, want 29", got)
	}
}

func TestProjectRowsShowAReasonOnce(t *testing.T) {
	t.Parallel()
	var projects []*project
	for i := range 30 {
		projects = append(projects, &project{Name: fmt.Sprint("app", i), Health: fact{"Degraded", warning, fmt.Sprintf("app%d/db has no room", i)}})
	}
	projects[20].Health.Why = "app20/web does not listen"

	for i, row := range projectRows(projects, isApp) {
		if want := i != 0 && i != 20; row.HealthCell.Repeats != want {
			t.Errorf("row %d: Repeats = %t, want %t", i, row.HealthCell.Repeats, want)
		}
	}
}
