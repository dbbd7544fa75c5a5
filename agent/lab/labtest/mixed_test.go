//go:build lab

package labtest

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/protocol/compat"
)

const nextFormat = compat.Format + 1

// buildNext builds skeind with the version "next" and support for one more stored format.
func buildNext(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "skeind")
	cmd := exec.CommandContext(t.Context(), "go", "build", "-trimpath", "-buildvcs=false", "-ldflags", "-s -w -X main.version=next -X main.format="+strconv.Itoa(nextFormat), "-o", path, "./agent/skeind")
	cmd.Dir = "../../.."
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build: %v\n%s", err, out)
	}
	return path
}

// tryReload makes a node's shim reload with another build of skeind.
func (l *lab) tryReload(node, program string) result {
	l.Helper()
	data := filepath.Join(l.dir, node, "data")
	path := filepath.Join(data, "keeper", "reload")
	argv, err := os.ReadFile(path)
	if err != nil {
		l.Fatal(err)
	}
	_, rest, _ := bytes.Cut(argv, []byte{0})
	if err := os.WriteFile(path, append([]byte(program+"\x00"), rest...), 0o600); err != nil {
		l.Fatal(err)
	}
	cmd := l.command("skeind", "reload", "--data-dir", data)
	cmd.Path = program
	cmd.Args[0] = program
	return l.do(cmd)
}

// reload is like tryReload, but fails the test on error and waits until the node is ready.
func (l *lab) reload(node, program, version string) {
	l.Helper()
	if got := l.tryReload(node, program); got.code != 0 {
		l.Fatalf("reload %s: exit code %d\n%s%s", node, got.code, got.out, got.err)
	}
	l.await(recoveryTimeout, node+" to run "+version, func() string {
		n := l.nodes()[node]
		return cmp.Diff(version+" True AgentReady", n.Status.NodeInfo.KubeletVersion+" "+readiness(n))
	})
}

// keepWriting creates objects until stop is called. stop returns the names of the objects whose
// creation was acknowledged.
func (l *lab) keepWriting() (stop func() []string) {
	done := make(chan struct{})
	var names []string
	var writer sync.WaitGroup
	writer.Go(func() {
		for i := 0; ; i++ {
			select {
			case <-done:
				return
			case <-time.After(100 * time.Millisecond):
			}
			name := fmt.Sprintf("w%d", i)
			if got := l.tryApply("{apiVersion: v1, kind: Namespace, metadata: {name: " + name + "}}"); got.code == 0 {
				names = append(names, name)
			}
		}
	})
	return func() []string { close(done); writer.Wait(); return names }
}

// checkWrites checks that the objects created by keepWriting exist, and that there are enough of
// them.
func (l *lab) checkWrites(names []string) {
	l.Helper()
	got := l.skein("get", "namespaces", "-o", "name")
	for _, name := range names {
		if !strings.Contains(got+"\n", "/"+name+"\n") {
			l.Errorf("acknowledged Namespace %s is missing", name)
		}
	}
	l.Logf("%d writes were acknowledged", len(names))
	if len(names) < 20 {
		l.Errorf("only %d writes were acknowledged, want at least 20", len(names))
	}
}

func (l *lab) raisedFormats() string {
	var out []string
	for _, node := range []string{"n1", "n2", "n3"} {
		if text, err := os.ReadFile(filepath.Join(l.dir, node, "data", "format")); err == nil {
			out = append(out, node+" "+strings.TrimSpace(string(text)))
		}
	}
	return strings.Join(out, ",")
}

func TestRollingUpgradeAndDowngrade(t *testing.T) {
	l := startLab(t, 3)
	old := filepath.Join(bin, "skeind")
	next := buildNext(t)
	version := l.nodes()["n1"].Status.NodeInfo.KubeletVersion
	runWeb(l, "6")
	containers := pids(t, "n1", "n2", "n3")
	restarts := l.restarts()
	stop := l.keepWriting()
	l.reload("n1", next, "next")
	l.reload("n2", next, "next")
	contains(l, "get nodes", l.skein("get", "nodes", "-o", "wide"), "next", version)
	l.reload("n2", old, version) // a downgrade works as long as any node runs the old build
	l.reload("n1", old, version)
	if got := l.raisedFormats(); strings.Contains(got, " "+strconv.Itoa(nextFormat)) {
		t.Errorf("the format was raised with an old build in the cluster: %s", got)
	}
	for _, node := range []string{"n3", "n1", "n2"} {
		l.reload(node, next, "next")
	}
	l.await(recoveryTimeout, "the format to be raised", func() string {
		return cmp.Diff(strings.ReplaceAll("n1 N,n2 N,n3 N", "N", strconv.Itoa(nextFormat)), l.raisedFormats())
	})
	agent := l.agentPID("n2")
	got := l.tryReload("n2", old)
	if got.code == 0 || !strings.Contains(got.err, fmt.Sprintf("has format %d, but this build supports only up to format %d", nextFormat, nextFormat-1)) {
		t.Errorf("reload with the old build: got exit code %d, want an error about the format\n%s%s", got.code, got.out, got.err)
	}
	t.Log(strings.TrimSpace(got.err))
	if now := l.agentPID("n2"); now != agent {
		t.Errorf("the rejected reload restarted the agent: pid %d, was %d", now, agent)
	}
	l.checkWrites(stop())
	if diff := cmp.Diff(containers, pids(t, "n1", "n2", "n3")); diff != "" {
		t.Errorf("processes in containers (-before +after):\n%s", diff)
	}
	if diff := cmp.Diff(restarts, l.restarts()); diff != "" {
		t.Errorf("restarts (-before +after):\n%s", diff)
	}
}
