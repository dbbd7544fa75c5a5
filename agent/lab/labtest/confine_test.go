//go:build lab

package labtest

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

const confined = `
apiVersion: v1
kind: Pod
metadata:
  name: team
  annotations: {skein.dev/ulimit.nofile: "512:512", skein.dev/ulimit.core: "0"}
spec:
  shareProcessNamespace: true
  terminationGracePeriodSeconds: 1
  hostname: crew
  containers:
  - {name: a, image: "skein/demo:v1", args: [sleep], volumeMounts: [{name: etc, mountPath: /etc}]}
  - {name: b, image: "skein/demo:v1", args: [serve]}
  volumes: [{name: etc, emptyDir: {}}]
`

// A Pod's shared PID namespace and its ulimits survive restarts of its containers and of the agent.
func TestSharedPIDNamespaceAndUlimits(t *testing.T) {
	l := startLab(t, 1)
	l.apply(confined)
	ready := func() {
		t.Helper()
		l.await(20*time.Second, "the Pod to be ready", func() string {
			if p := l.pod("team"); p == nil || !isReady(p) {
				return "not yet"
			}
			return ""
		})
	}
	ready()
	cat := func(container, path string) string {
		t.Helper()
		return l.skein("exec", "team", "-c", container, "--", "/bin/demo", "cat", path)
	}
	limits := func(container string) string {
		for line := range strings.Lines(cat(container, "/proc/self/limits")) {
			if strings.HasPrefix(line, "Max open files") {
				return strings.Join(strings.Fields(line)[3:5], ":")
			}
		}
		return "none"
	}
	for _, c := range []string{"a", "b"} {
		if got := limits(c); got != "512:512" {
			t.Errorf("open file limit of container %s = %s, want 512:512", c, got)
		}
		if got := cat(c, "/proc/1/cmdline"); !strings.HasPrefix(got, "/hold") {
			t.Errorf("PID 1 in container %s is %q, want the namespace holder", c, got)
		}
	}
	if got := strings.TrimSpace(cat("a", "/etc/hostname")); got != "crew" {
		t.Errorf("/etc/hostname with a volume at /etc = %q, want crew", got)
	}
	holder := l.holderPID("n1")
	l.killAgent("n1")
	ready()
	if got := l.holderPID("n1"); got != holder {
		t.Errorf("holder PID after the agent restarted = %d, want %d", got, holder)
	}
	if err := syscall.Kill(l.mainPID("n1", "b"), syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	l.await(20*time.Second, "only b to restart", func() string {
		p := l.pod("team")
		got := map[string]int32{}
		for _, s := range p.Status.ContainerStatuses {
			got[s.Name] = s.RestartCount
		}
		return cmp.Diff(map[string]int32{"a": 0, "b": 1}, got)
	})
	ready()
	if a, b := cat("a", "/proc/1/stat"), cat("b", "/proc/1/stat"); strings.Fields(a)[21] != strings.Fields(b)[21] {
		t.Errorf("the containers are in different PID namespaces: %q, %q", a, b)
	}
	l.skein("delete", "pod", "team")
	l.await(20*time.Second, "the holder to exit", func() string {
		if pid := l.holderPID("n1"); pid != 0 {
			return fmt.Sprintf("holder %d is still running", pid)
		}
		return ""
	})
}

// mainPID returns the main process of the only container with the given name on node.
func (l *lab) mainPID(node, container string) int {
	l.Helper()
	for key, pids := range processes(l.T, node) {
		if strings.Contains(key, "/"+container+".") {
			return pids[0]
		}
	}
	l.Fatalf("no container %s runs on %s", container, node)
	return 0
}

// holderPID returns the process that holds the shared PID namespace of a Pod on node, or 0 if there
// is none.
func (l *lab) holderPID(node string) int {
	l.Helper()
	for key, pids := range processes(l.T, node) {
		if strings.HasSuffix(key, "/holder") {
			return pids[0]
		}
	}
	return 0
}

// If a Namespace or node does not allow a security setting, the error message says what to do.
func TestDisallowedSecurityContextIsExplained(t *testing.T) {
	l := startLab(t, 1)
	pod := func(name, spec string) string {
		return "apiVersion: v1\nkind: Pod\nmetadata: {name: " + name + "}\nspec:\n  containers: [{name: c, image: \"skein/demo:v1\", args: [sleep], " + spec + "}]\n"
	}
	for spec, want := range map[string]string{
		"securityContext: {capabilities: {add: [SYS_TIME]}}":                           "skein.dev/capabilities=SYS_TIME",
		"securityContext: {privileged: true}":                                          "skein.dev/privileged=allow",
		"securityContext: {seccompProfile: {type: Localhost, localhostProfile: ../x}}": "must be a relative path inside",
	} {
		if got := l.tryApply(pod("no", spec)); got.code == 0 || !strings.Contains(got.err, want) {
			t.Errorf("apply with %s: got exit code %d, want an error that explains the fix: %s", spec, got.code, got.err)
		}
	}
	l.apply("apiVersion: v1\nkind: Namespace\nmetadata: {name: default, annotations: {skein.dev/capabilities: \"SYS_TIME\"}}\n---\n"+
		pod("clock", "securityContext: {capabilities: {add: [SYS_TIME], drop: [ALL]}}")+"---\n"+
		pod("later", "securityContext: {seccompProfile: {type: Localhost, localhostProfile: labtest/missing.json}}"), "--no-wait")
	l.await(20*time.Second, "Pod clock to run and Pod later to report its error", func() string {
		if p := l.pod("clock"); p == nil || !isReady(p) {
			return "Pod clock is not running"
		}
		p := l.pod("later")
		if p == nil || len(p.Status.ContainerStatuses) == 0 || p.Status.ContainerStatuses[0].State.Waiting == nil {
			return "Pod later has no waiting reason"
		}
		w := p.Status.ContainerStatuses[0].State.Waiting
		if w.Reason != "StartError" || !strings.Contains(w.Message, "labtest/missing.json") || !strings.Contains(w.Message, "/etc/skein/seccomp") {
			return w.Reason + ": " + w.Message
		}
		return ""
	})
	status := l.skein("exec", "clock", "--", "/bin/demo", "cat", "/proc/self/status")
	if !strings.Contains(status, "CapBnd:\t0000000002000000") {
		t.Errorf("got these capabilities, want only SYS_TIME:\n%s", status)
	}
}
