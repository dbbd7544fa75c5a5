//go:build lab

package labtest

import (
	"path/filepath"
	"strings"
	"testing"
)

// Release 0.6.0 cannot stage a restore, so both sides must be newer to use StagedRestoreService.
func TestUpgradeFromReleaseLetsBothCLIsRestore(t *testing.T) {
	current := bin
	released := releasedBin(t, release060)
	bin = released
	t.Cleanup(func() { bin = current })

	b := startBackupLab(t, "storageClassName: mirrored,")
	b.change()
	id := b.backUp()

	restore := func(cli string, wantStaged bool) {
		t.Helper()
		bin = cli
		b.shell("default", "touch /data/newer /logs/newer")
		out := b.skein(b.restoreArgs(id, "--replace")...)
		b.checkFiles("default", id)
		if staged := strings.Contains(out, "verified the data of"); staged != wantStaged {
			t.Errorf("the restore was staged: %t, want %t\n%s", staged, wantStaged, out)
		}
	}
	upgrade := func(nodes ...string) {
		t.Helper()
		program := filepath.Join(current, "skeind")
		for _, node := range nodes {
			b.reload(node, program, b.programVersion(program))
		}
		b.awaitCluster()
	}

	restore(current, false)

	upgrade(threeNodes[:2]...)
	restore(current, false)

	upgrade(threeNodes[2])
	b.await(recoveryTimeout, "the format to be raised", func() string {
		if got := b.raisedFormats(); strings.Contains(got, " 15") {
			return got
		}
		return ""
	})
	restore(released, false)
	restore(current, true)
}
