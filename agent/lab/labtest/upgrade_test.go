//go:build lab

package labtest

import (
	"fmt"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/runtime/shim"
)

// previousRelease is the only release from which a running cluster can be upgraded.
const previousRelease = release070

// upgrade takes the nodes from a release to the build in bin, as the manual describes: one at a time from
// the previous release, and all at once from an older one. It reports whether it had to reboot nodes,
// which restarts their containers.
func (l *lab) upgrade(release string, nodes ...string) (rebooted bool) {
	l.Helper()
	program := filepath.Join(bin, "skeind")
	version := l.programVersion(program)
	if release == previousRelease {
		for _, node := range nodes {
			l.reload(node, program, version)
		}
		return false
	}

	l.expectTooOld(l.tryReload(nodes[0], program), "the running agent", "upgrade through 0.7.0, or stop all nodes")
	for _, node := range nodes {
		l.stopService(node)
	}
	syscall.Sync() // before any reboot, because a primary cannot flush without its mirror and a leader
	for _, node := range nodes {
		if l.mirrorPID(node) != 0 {
			l.expectTooOld(l.tryLabStart(node), "the running mirror process", "reboot the node")
			l.skeind("lab", "kill", "--name", name, node)
			rebooted = true
		}
	}
	for _, node := range nodes {
		l.lab("start", node)
	}

	for _, node := range nodes {
		l.await(recoveryTimeout, node+" to run "+version, func() string {
			if got := l.try("get", "nodes"); got.code != 0 {
				return got.err
			}
			n := l.nodes()[node]
			return cmp.Diff(version+" True AgentReady", n.Status.NodeInfo.KubeletVersion+" "+readiness(n))
		})
	}
	return rebooted
}

func (l *lab) tryLabStart(node string) result {
	return l.do(l.command("skeind", "lab", "start", "--name", name, node))
}

func (l *lab) expectTooOld(got result, program, step string) {
	l.Helper()
	text := strings.Join(strings.Fields(got.out+got.err), " ")
	if got.code == 0 || !strings.Contains(text, program+" is from a release before 0.7.0") || !strings.Contains(text, step) {
		l.Fatalf("got exit code %d, want a refusal of %s that names the step\n%s%s", got.code, program, got.out, got.err)
	}
}

// stopService does what "systemctl stop skein" does. The node's containers keep running.
func (l *lab) stopService(node string) {
	l.Helper()
	pid, err := shim.ReadPID(shim.Dir(filepath.Join(l.dataDir(node), "keeper")).ShimPID())
	l.check(err)
	process, err := shim.Find(pid)
	l.check(err)

	l.signal(syscall.SIGTERM, pid)
	l.await(recoveryTimeout, "the shim of "+node+" to exit", func() string {
		if stat, err := process.Stat(); err == nil && stat.State != 'Z' {
			return fmt.Sprintf("its state is %c", stat.State)
		}
		return ""
	})
}
