//go:build lab

package labtest

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// damageLogMetadata empties the metadata of a stopped node's Raft log.
func (l *lab) damageLogMetadata(node string) {
	l.Helper()
	l.check(os.Truncate(filepath.Join(l.dataDir(node), "raft", "log", "wal-meta.db"), 0))
}

func TestMirroredVolumeStartsWithDamagedLog(t *testing.T) {
	l := startLab(t, 1)
	l.importApp("1")
	shop := l.versionedProject("shop", "mirrored")
	shop.sh("skein apply")
	shop.expectStarts("v1")
	l.markRewindPoint("n1")

	// At the second boot, the volume's record is ahead of the node's local state.
	for range 2 {
		l.killUnpredicted("the only server loses power", "n1")
		l.damageLogMetadata("n1")
		l.startDamaged("n1")
		l.await(time.Minute, "the application to start without a leader", func() string {
			if len(processes(t, "n1")) != 1 {
				return "it is not running."
			}
			return ""
		})
	}
	running := processes(t, "n1")

	l.recoverOn("n1", "--yes")
	l.awaitStatus("No problems found")
	shop.sh(`skein exec app -- sh -c 'echo v1 >>/data/starts; sync; wc -l </data/starts'`, "4")
	if diff := cmp.Diff(running, processes(t, "n1")); diff != "" {
		t.Errorf("the recovery has changed the containers (-before +after):\n%s", diff)
	}
}

func TestDamagedVoterIsRepairedUnattended(t *testing.T) {
	l := startLab(t, 3)
	l.awaitStatus("tolerates the loss of 1 node")

	l.killUnpredicted("the node has no Pods", "n2")
	l.damageLogMetadata("n2")
	l.do(l.command("skeind", "lab", "start", "--name", name, "n2"))

	l.awaitStatus("tolerates the loss of 1 node", "No problems found", "node n2 at", "the Raft log was damaged (wal-meta.db")
	contains(l, "the Events", l.skein("get", "events", "-A"), "RaftLogDamaged", "RaftLogRepaired")
}
