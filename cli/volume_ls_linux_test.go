package cli

import "testing"

func TestVolumeListFoldsDeletedOnTerminal(t *testing.T) {
	const line, row = "1 deleted or replaced volume is not shown", "deleted, and retained"

	folded := onTerminal(t, newFake(), "volume ls").waitForExit(0)
	if !shows(folded, line) || shows(folded, row) || !shows(folded, "used by pod/db-1") {
		t.Errorf("the deleted volumes are not folded:\n%s", folded)
	}

	full := onTerminal(t, newFake(), "volume ls --deleted").waitForExit(0)
	if shows(full, line) || !shows(full, row) {
		t.Errorf("--deleted does not list them:\n%s", full)
	}
}
