package diagnose_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/diagnose"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// wantClaimProblem checks that status and explain report text for the claim "data", and returns the
// problem.
func wantClaimProblem(t *testing.T, w *apitest.World, text string) diagnose.Problem {
	t.Helper()
	explanation, err := w.Explain("pvc", "data")
	if err != nil || !strings.Contains(strings.Join(strings.Fields(explanation), " "), text) {
		t.Errorf("explain lacks %q: %v\n%s", text, err, explanation)
	}

	problems := overviewOf(t, w).Problems
	i := slices.IndexFunc(problems, func(p diagnose.Problem) bool {
		return p.Object == "persistentvolumeclaim/data" && strings.Contains(p.Summary, text)
	})
	if i < 0 {
		t.Fatalf("no problem has %q: %+v", text, problems)
	}
	return problems[i]
}

func TestRevertStatus(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		revert    storage.Revert
		age       time.Duration
		want      string
		transient bool
	}{
		"running": {revert: storage.Revert{Phase: storage.RevertStopping}, want: "is being reverted to a snapshot: stopping the Pods", transient: true},
		"slow":    {revert: storage.Revert{Phase: storage.RevertWriting}, age: time.Hour, want: "writing the snapshot's data"},
		"undoing": {revert: storage.Revert{Phase: storage.RevertWriting, Undoing: "no room"}, want: "previous data after a failure (no room)", transient: true},
		"stuck":   {revert: storage.Revert{Phase: storage.RevertSaving, Problem: "no room"}, want: "the revert makes no progress: no room"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newMirrorScene()
			tt.revert.Since = s.now.Add(-tt.age)
			s.state.Mirror.Revert = &tt.revert

			if p := wantClaimProblem(t, s.store(t), tt.want); p.Transient != tt.transient {
				t.Errorf("got %+v, want Transient = %v", p, tt.transient)
			}
		})
	}
}

func TestPausedResyncStatus(t *testing.T) {
	t.Parallel()
	const remedy = "skein volume snapshot data --skip-for-resync -n default"
	s := newMirrorScene()
	s.fallBehind()
	s.reports["n2"].Mirrors = []mirrorstate.Mirror{{Node: "n3", Remaining: 60, Total: 100}} // the primary keeps trying
	s.reports["n3"].ResyncPaused = true
	for node, report := range s.reports { // as the leader receives them
		received := storage.MirrorCopyOf(report.Message())
		s.reports[node] = &received
	}

	p := wantClaimProblem(t, s.store(t), "the resync to node n3 is paused")
	if p.Transient || p.Remedy != remedy || !strings.Contains(p.Summary, remedy) {
		t.Errorf("got %+v, want a lasting problem with the remedy %q", p, remedy)
	}
}

func TestPartialCopyWithSnapshotCanTakeOver(t *testing.T) {
	t.Parallel()
	s := newMirrorScene()
	s.fallBehind()
	s.lost["n2"] = true
	s.reports["n3"].Partial = true
	s.reports["n3"].Snapshots.List = []mirrorstate.Snapshot{{ID: mirrorstate.ResyncPrefix + "1"}}

	const want = "to continue with the copy on n3 and lose the writes after 2026-03-04 05:06:07 UTC"
	if summaries := strings.Join(overviewOf(t, s.store(t)).Summaries, "\n"); !strings.Contains(summaries, want) {
		t.Errorf("the problems lack %q:\n%s", want, summaries)
	}
}
