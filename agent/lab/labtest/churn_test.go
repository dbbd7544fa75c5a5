//go:build lab

package labtest

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// findAgent returns the PID of a node's agent.
func findAgent(t *testing.T, node string) int {
	t.Helper()
	paths, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		text, err := os.ReadFile(path)
		args := strings.Split(string(text), "\x00")
		if err == nil && len(args) > 1 && filepath.Base(args[0]) == "skeind" && args[1] == "agent" && strings.Contains(string(text), "/lab/"+name+"/"+node+"/") {
			pid, err := strconv.Atoi(strings.Split(path, "/")[2])
			if err != nil {
				t.Fatal(err)
			}
			return pid
		}
	}
	t.Fatalf("no agent runs on %s", node)
	return 0
}

// resourceCounts counts an agent's file descriptors by type, and the lab's mounts and cgroups. It
// ignores other mounts, because unrelated programs may create them at any time.
func resourceCounts(t *testing.T, node string) map[string]int {
	t.Helper()
	pid := findAgent(t, node)
	out := map[string]int{"cgroups": len(cgroups(t))}
	mounts, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", pid))
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(mounts)) {
		if strings.Contains(line, "/lab/"+name+"/") {
			out["mounts"]++
		}
	}
	fds, err := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid))
	if err != nil {
		t.Fatal(err)
	}
	for _, fd := range fds {
		target, err := os.Readlink(fd)
		if err != nil {
			continue // closed concurrently
		}
		kind, _, _ := strings.Cut(target, ":")
		if filepath.IsAbs(target) {
			kind = "files"
		}
		out[kind]++
	}
	return out
}

// abandon starts long-running CLI commands and kills them.
func (l *lab) abandon(pod string) {
	l.Helper()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(l.Context()), 2*time.Second)
	defer cancel()
	var calls sync.WaitGroup
	for _, args := range [][]string{
		{"get", "pods", "-w"}, {"get", "nodes", "-w"}, {"logs", "-f", pod}, {"exec", pod, "--", "/bin/demo", "sleep"}, {"wait", "pod/" + pod, "--for", "delete"},
	} {
		for range 4 {
			calls.Go(func() {
				cmd := exec.CommandContext(ctx, filepath.Join(bin, "skein"), args...)
				cmd.Env = append(os.Environ(), "SKEIN_CONFIG="+l.config)
				_ = cmd.Run() // killed when ctx expires
			})
		}
	}
	calls.Wait()
}

// crash kills a node's agent and waits until the shim has started a new agent.
func (l *lab) crash(node string) {
	l.Helper()
	agent := l.agentPID(node)
	if err := syscall.Kill(agent, syscall.SIGKILL); err != nil {
		l.Fatal(err)
	}
	l.await(recoveryTimeout, "the agent of "+node+" to restart", func() string {
		if got := l.agentPID(node); got == agent || got == 0 {
			return "no new process"
		}
		return l.try("get", "nodes").err
	})
	l.awaitNode(recoveryTimeout, node, "True AgentReady")
}

func TestNoResourceLeaksAfterChurn(t *testing.T) {
	l := startLab(t, 1)
	churn := func(replicas, calls int) {
		l.skein("run", "web", "--image", "skein/demo:v1", "--replicas", fmt.Sprint(replicas), "--timeout", "60s")
		for range calls {
			l.abandon(l.pods("app=web")[0].Name)
		}
		l.skein("delete", "deploy/web")
	}
	churn(2, 1) // warm up resources that are opened once and kept
	before := resourceCounts(t, "n1")
	for range 10 { // take the minimum, to exclude files that are open only briefly
		time.Sleep(100 * time.Millisecond)
		now := resourceCounts(t, "n1")
		maps.DeleteFunc(before, func(kind string, _ int) bool { return now[kind] == 0 })
		for kind, n := range before {
			before[kind] = min(n, now[kind])
		}
	}
	churn(25, 1)
	l.crash("n1")
	churn(25, 1)
	l.crash("n1")
	churn(2, 1) // warm up the new agent
	l.await(30*time.Second, "descriptors, mounts and cgroups to return to their earlier counts", func() string {
		after := resourceCounts(t, "n1")
		delete(after, "socket") // client connections vary; checked below
		want := map[string]int{}
		for k, n := range before {
			if k != "socket" {
				want[k] = n
			}
		}
		return cmp.Diff(want, after)
	})
	l.await(30*time.Second, "sockets", func() string {
		if got := resourceCounts(t, "n1")["socket"]; got > before["socket"]+8 {
			return fmt.Sprintf("%d sockets are open after 40 abandoned calls and 50 Pods, compared with %d before", got, before["socket"])
		}
		return ""
	})
	t.Logf("before %v, after %v", before, resourceCounts(t, "n1"))
}
