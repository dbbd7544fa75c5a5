package diagnose_test

import (
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
)

func TestLostSnapshotsAreNotedForADay(t *testing.T) {
	t.Parallel()
	s := newMirrorScene()
	s.state.Mirror.LostSnapshots = []storage.LostSnapshot{
		{ID: "1", Name: "yesterday", Node: "n2", Cause: "no room", At: s.now.Add(-25 * time.Hour)},
		{ID: "2", Name: "nightly", Node: "n2", Cause: "no room", At: s.now.Add(-time.Hour)},
		{ID: "3", Name: "undo", Node: "n2", Cause: "no room", At: s.now},
		{ID: "4", Name: "weekly", Node: "n3", Cause: "a write failed", At: s.now},
	}
	w := s.store(t)

	explanation, err := w.Explain("pvc", "data")
	if err != nil {
		t.Fatal(err)
	}
	at := s.now.UTC().Format(time.DateTime) + " UTC"
	for command, got := range map[string]string{
		"status":  strings.Join(overviewOf(t, w).Notes, "\n"),
		"explain": strings.Join(strings.Fields(explanation), " "),
	} {
		for _, want := range []string{
			"has lost 2 snapshots (nightly, undo) as of " + at + ": node n2 had the last copy, but no room",
			"has lost 1 snapshot (weekly) as of " + at + ": node n3 had the last copy, but a write failed",
		} {
			if !strings.Contains(got, want) {
				t.Errorf("%s lacks %q:\n%s", command, want, got)
			}
		}
	}
}
