package consensus

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/skein-dev/skein/consensus/consensustest/power"
)

const (
	powerWork = "SKEIN_POWER_WORK" // workload to run instead of the tests
	powerDir  = "SKEIN_POWER_DIR"  // directory for the workload

	powerSegment = 8 << 10 // small, so that a short workload fills several segments
)

var powerWorkloads = map[string]func(dir string){
	"stores": func(dir string) { storesWork(dir, ackWriter()) },
	"node":   func(dir string) { nodeWork(dir, ackWriter()) },
	"cuts": func(dir string) {
		if err := cutsWork(dir, ackWriter()); err != nil {
			panic(err)
		}
	},
}

// ackWriter returns the writer on which a workload acknowledges completed steps.
func ackWriter() io.Writer { return os.NewFile(3, "promises") }

// powerWorkload returns a command that runs the named workload.
func powerWorkload(t *testing.T, work string) power.Workload {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	root := t.TempDir()
	return power.Workload{Args: []string{program}, Env: append(os.Environ(), powerWork+"="+work, powerDir+"="+root), Root: root}
}

// powerCuts runs a workload and simulates a power loss at every sync. At each of those points, it
// checks the disk with none of the unsynced data, with all of it, and with a number of random
// subsets given by torn.
func powerCuts(t *testing.T, work string, torn int, check func(dir string, acks []string) error) {
	t.Helper()
	cuts, failures, err := power.Survives(powerWorkload(t, work), torn, lines(check))
	if err != nil {
		t.Fatal(err)
	}
	for _, err := range failures {
		t.Error(err)
	}
	all := strings.Join(cuts, "\n") + "\n"
	for _, kind := range []string{".wal", "wal-meta.db", "raft/log", "raft/snapshots", "meta.json", "state.bin", ".tmp"} {
		if !strings.Contains(all, kind+"\n") {
			t.Errorf("no sync of %s was interrupted, so the test does not cover it", kind)
		}
	}
	t.Logf("%d crash points, %d disk states", len(cuts), (len(cuts)+1)*(torn+2))
}

// lines adapts a check that takes the acknowledgments as lines.
func lines(check func(dir string, acks []string) error) power.Check {
	return func(dir, acks string) error { return check(dir, strings.Split(strings.TrimSpace(acks), "\n")) }
}
