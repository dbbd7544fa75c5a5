package diagnose_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/damage"
)

func TestDamageInStatus(t *testing.T) {
	t.Parallel()
	damaged := func(affected damage.Report) storage.CheckResults {
		return storage.CheckResults{DamagedBytes: 4096, Affected: affected}
	}
	repaired := func(age time.Duration) storage.CheckResults {
		return storage.CheckResults{RepairedBytes: 4096, LastRepair: time.Now().Add(-age)}
	}

	for name, tt := range map[string]struct {
		node                  string
		results               storage.CheckResults
		problem, note, notice string
	}{
		"file":          {"n2", damaged(damage.Report{Files: []damage.File{{Path: "payroll"}}}), "has 1 damaged file on node n2", `"payroll"`, ""},
		"metadata":      {"n2", damaged(damage.Report{Metadata: true}), "file system metadata", "file system metadata", ""},
		"being located": {"n2", damaged(damage.Report{}), "are being examined", "", ""},
		"unused":        {"n2", damaged(damage.Report{Unused: true}), "", "they are unused", ""},
		"mirror":        {"n3", damaged(damage.Report{}), "", "the mirror on node n3 has", ""},
		"repair":        {"n3", repaired(time.Minute), "", "on node n3 were repaired", "on node n3 were repaired"},
		"older repair":  {"n2", repaired(time.Hour), "", "on node n2 were repaired", ""},
		"old repair":    {"n2", repaired(8 * 24 * time.Hour), "", "", ""},
	} {
		s := newMirrorScene()
		s.reports[tt.node].Results = tt.results
		o := overviewOf(t, s.store(t))

		var notices []string
		for _, p := range o.Notices {
			notices = append(notices, p.Summary)
		}
		check := func(kind string, lines []string, want string) {
			got := strings.Join(lines, "\n")
			if !strings.Contains(got, want) || strings.Contains(got, "damaged") != (want != "") {
				t.Errorf("%s: got the %s %q, want %q", name, kind, lines, want)
			}
		}
		check("problems", o.Summaries, tt.problem)
		check("notes", o.Notes, tt.note)
		check("notices", notices, tt.notice)
	}
}

func TestMirrorIsNotBlamedForDamageOfThePrimary(t *testing.T) {
	t.Parallel()
	s := newMirrorScene()
	s.reports["n2"].Results = storage.CheckResults{DamagedBytes: 4096, Affected: damage.Report{Unused: true}}
	s.reports["n3"].Results = storage.CheckResults{DamagedBytes: 4096}

	if notes := strings.Join(overviewOf(t, s.store(t)).Notes, "\n"); strings.Contains(notes, "the mirror on node n3") {
		t.Errorf("got the notes %q", notes)
	}
}

func TestOnlyEditorsSeeDamagedFiles(t *testing.T) {
	t.Parallel()
	s := newMirrorScene()
	s.reports["n2"].Results = storage.CheckResults{DamagedBytes: 4096, Affected: damage.Report{Files: []damage.File{{Path: "payroll"}}}}
	w := s.store(t)

	for role, want := range map[backend.Role]bool{backend.RoleView: false, backend.RoleEdit: true} {
		o, err := w.Server.Diagnoser.Overview(backend.WithCaller(t.Context(), backend.RootCaller("n1", role)))
		if err != nil {
			t.Fatal(err)
		}

		if strings.Contains(strings.Join(o.Notes, "\n"), "payroll") != want {
			t.Errorf("role %s: got the notes %q; want the file name: %v", role, o.Notes, want)
		}
		if strings.Contains(strings.Join(o.Summaries, "\n"), "payroll") {
			t.Errorf("role %s: notifications would contain the file name: %q", role, o.Summaries)
		}
	}
}
