package diagnose

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object/release"
)

func TestAdviceNamesNoUndoToFailedRelease(t *testing.T) {
	for earlier, wantUndo := range map[release.Outcome]bool{release.Succeeded: true, release.Failed: false} {
		h := &release.History{Releases: []release.Release{{Number: 1, Outcome: earlier}, {Number: 2, Outcome: release.Failed}}}

		advice := unfinishedAdvice(h)
		if hasUndo := strings.Contains(advice, "--to-revision 1"); hasUndo != wantUndo {
			t.Errorf("release 1 has %s: got the advice %q, want an undo: %t", earlier, advice, wantUndo)
		}
	}
}
