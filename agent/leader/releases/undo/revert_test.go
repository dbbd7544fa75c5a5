package undo

import (
	"slices"
	"testing"

	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
)

func TestUndoProgressNeverGoesBack(t *testing.T) {
	u := &release.Undo{Phase: release.UndoStopping}
	steps := []string{u.Step()}
	enterReverting(u)
	steps = append(steps, u.Step())

	// The second RevertStopping is that of another volume.
	for _, phase := range []storage.RevertPhase{storage.RevertStopping, storage.RevertSaving, storage.RevertStopping, storage.RevertWriting} {
		u.Waiting = revertWait(u, &storage.Revert{Phase: phase})
		steps = append(steps, u.Step())
	}

	if got, want := slices.Compact(steps), []string{"stopping the Pods", "reverting the data"}; !slices.Equal(got, want) {
		t.Errorf("the steps are %q, want %q", got, want)
	}
}
