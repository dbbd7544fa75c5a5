//go:build lab

package labtest

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// exitNoLeader is the exit code of a write when the cluster has no leader.
const exitNoLeader = 7

// dataDir returns a node's data directory.
func (l *lab) dataDir(node string) string { return filepath.Join(l.dir, node, "data") }

// inNode runs a skeind command in a node's network namespace.
func (l *lab) inNode(node string, args ...string) result {
	l.Helper()
	return l.do(l.command("skeind", append([]string{"lab", "exec", "--name", name, node, "--", filepath.Join(bin, "skeind")}, args...)...))
}

func TestRecoverFromSingleSurvivor(t *testing.T) {
	l := startLab(t, 3)
	runWeb(l, "6")
	l.skein("label", "deploy/web", "kept=yes")
	l.killUnpredicted("two voters fail together", "n2", "n3")
	l.await(recoveryTimeout, "writes to be refused", func() string { // the outcome of the first write may be unknown
		if got := l.try("label", "deploy/web", "in=between"); got.code != exitNoLeader {
			return got.out + got.err + "."
		}
		return ""
	})
	before := processes(t, "n1")

	dryRun := l.inNode("n1", "recover", "--data-dir", l.dataDir("n1"))
	contains(l, "recover without --yes", dryRun.out, "last entry", "voters       n1, n2, n3", "may be lost", "only on n2 and n3", "Nothing was changed")
	l.await(recoveryTimeout, "writes to be refused again", func() string { // the dry run restarted the agent
		if got := l.try("label", "deploy/web", "in=between"); got.code != exitNoLeader {
			return got.out + got.err + "."
		}
		return ""
	})

	start := time.Now()
	done := l.inNode("n1", "recover", "--data-dir", l.dataDir("n1"), "--yes")
	contains(l, "recover --yes", done.out, "n1 is now the only voter of generation 1", "Marked n2 and n3 as lost")
	l.await(20*time.Second, "a write to succeed", func() string {
		if got := l.try("label", "deploy/web", "seen=after"); got.code != 0 {
			return got.err + "."
		}
		return ""
	})
	t.Logf("a write was accepted %.2f s after the command", time.Since(start).Seconds())
	contains(l, "the Deployment", l.skein("get", "deploy", "web", "-o", "yaml"), "kept: \"yes\"")
	l.awaitSpread(20*time.Second, "app=web", map[string]int{"n1": 6})
	after := processes(t, "n1")
	for id, pids := range before {
		if diff := cmp.Diff(pids, after[id]); diff != "" {
			t.Errorf("container %s on n1 did not survive the recovery (-before +after):\n%s", id, diff)
		}
	}

	// The lost nodes return together. They are a majority of the old generation, but must not take
	// over.
	l.lab("heal")
	l.awaitNode(40*time.Second, "n2", "True AgentReady")
	l.awaitNode(40*time.Second, "n3", "True AgentReady")
	l.await(40*time.Second, "three voters", func() string {
		if got := l.try("status"); !strings.Contains(got.out, "tolerates the loss of 1 node") {
			return got.out + got.err + "."
		}
		return ""
	})
	contains(l, "a label written after the recovery", l.skein("get", "deploy", "web", "-o", "yaml"), "seen: after")
	l.skein("scale", "deploy/web", "--replicas", "7")
	l.lab("kill", "n1")
	l.await(recoveryTimeout, "a write to be accepted without the recovered node", func() string {
		if got := l.try("label", "deploy/web", "by=others"); got.code != 0 {
			return got.err + "."
		}
		return ""
	})
	contains(l, "the Deployment on the rejoined nodes", l.skein("get", "deploy", "web", "-o", "yaml"), "seen: after", "by: others")
}
