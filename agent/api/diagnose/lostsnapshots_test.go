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

func TestRecentLossOfSnapshotIsANotice(t *testing.T) {
	t.Parallel()
	s := newMirrorScene()
	s.state.Mirror.LostSnapshots = []storage.LostSnapshot{
		{ID: "1", Name: "weekly", Node: "n3", Cause: "a write failed", At: s.now.Add(-time.Hour)},
		{ID: "2", Name: "nightly", Node: "n2", Cause: "no room", At: s.now},
	}
	first := overviewOf(t, s.store(t)).Notices
	if len(first) != 1 || !strings.Contains(first[0].Summary, "has lost 1 snapshot (nightly)") {
		t.Fatalf("the notices are %+v, want one about the snapshot nightly", first)
	}

	s.state.Mirror.LostSnapshots = append(s.state.Mirror.LostSnapshots,
		storage.LostSnapshot{ID: "3", Name: "undo", Node: "n2", Cause: "no room", At: s.now})
	if second := overviewOf(t, s.store(t)).Notices; len(second) != 1 || second[0].ID == first[0].ID {
		t.Errorf("after another loss, the notices are %+v, want one with a new ID", second)
	}
}
