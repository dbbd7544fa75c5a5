package movein

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/project/movein/plan"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/docker/dockerengine/enginetest"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

func TestJobsNeedAnAnswerOnATerminal(t *testing.T) {
	root := t.TempDir()
	if err := os.Mkdir(filepath.Join(root, "etc"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(root, "etc/crontab"), []byte("@daily root docker exec shop-db-1 dump >/srv/dump\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	shop := &plan.Source{Name: "shop", Namespace: "shop", Containers: []dockerengine.Container{enginetest.Compose("shop", "db")}}

	for name, tt := range map[string]struct {
		answer   string // without a terminal if empty
		dryRun   bool
		phase    dockerproject.Phase
		proceeds bool
	}{
		"yes":              {answer: "y\n", proceeds: true},
		"no":               {answer: "\n"},
		"no terminal":      {},
		"dry run":          {dryRun: true, proceeds: true},
		"interrupted move": {phase: dockerproject.InImporting, proceeds: true},
	} {
		var out strings.Builder
		s := &cmdutil.Session{}
		s.Stdin = typed(t, tt.answer)
		s.Stdout = &out
		s.RawStderr = &out
		s.InTTY = tt.answer != ""
		group := &plan.Group{Phase: tt.phase, Projects: []*plan.Project{{Candidate: &plan.Candidate{Source: shop}}}}

		err := confirmJobs(t.Context(), s, root, &plan.Plan{Groups: []*plan.Group{group}}, tt.dryRun)
		if proceeds := err == nil; proceeds != tt.proceeds {
			t.Errorf("%s: confirmJobs = %v", name, err)
		}
		if tt.phase == "" && !strings.Contains(out.String(), "new: @daily root skein -p shop exec -T db -- dump >/srv/dump") {
			t.Errorf("%s: the output lacks the replacement:\n%s", name, &out)
		}
	}
}

// typed returns a standard input with a text.
func typed(t *testing.T, text string) *os.File {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close() })
	defer w.Close()

	if _, err := w.WriteString(text); err != nil {
		t.Fatal(err)
	}
	return r
}
