//go:build lab

package labtest

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestUpgradeFromReleaseLetsBothCLIsRestore(t *testing.T) {
	current := bin
	released := releasedBin(t, previousRelease)
	bin = released
	t.Cleanup(func() { bin = current })

	b := startBackupLab(t, "storageClassName: mirrored,")
	b.change()
	id := b.backUp()

	restore := func(cli string) {
		t.Helper()
		bin = cli
		b.shell("default", "touch /data/newer /logs/newer")
		out := b.skein(b.restoreArgs(id, "--replace")...)
		b.checkFiles("default", id)
		if !strings.Contains(out, "verified the data of") {
			t.Errorf("the restore was not staged:\n%s", out)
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

	restore(current)

	upgrade(threeNodes[:2]...)
	restore(current)

	upgrade(threeNodes[2])
	restore(released)
	restore(current)
}
