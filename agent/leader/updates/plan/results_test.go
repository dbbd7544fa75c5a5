package plan

import (
	"testing"

	"github.com/skein-dev/skein/agent/object/release"
)

func TestOnlyAUsersUndoRejectsAnAbortedImage(t *testing.T) {
	// A trial's own undo leaves its release rolled back, and a stuck second run leaves it failed.
	for outcome, want := range map[release.Outcome]int{release.RolledBack: 0, release.Failed: 1} {
		h := &release.History{Releases: []release.Release{
			{Number: 2, Verdict: release.VerdictAborted, Outcome: outcome, Images: []release.Image{{Reference: "app:1", Digest: "sha256:2"}}},
			{Number: 3, Origin: release.ByUndo, ReturnsTo: 1},
		}}
		state := &release.Updates{Tags: []release.Tag{{Reference: "app:1"}}}

		p := &planner{Input: &Input{History: h}, state: state}
		p.review()
		if got := len(state.Tags[0].Rejected); got != want {
			t.Errorf("%s: %d images are rejected, want %d", outcome, got, want)
		}
	}
}
