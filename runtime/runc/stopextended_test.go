//go:build kernel

package runc

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

// stopScripts are in the containers' working directory. Each but "quick" prints "ready".
var stopScripts = map[string]string{
	// save needs a second to save its data, and writes meanwhile.
	"save":    `trap 'for i in 1 2 3 4 5; do echo $i >>dump; sleep 0.2; done; echo saved; exit 0' TERM INT; echo ready; sleep 1d & wait`,
	"endless": `trap 'while :; do echo x >>dump; sleep 0.1; done' TERM; echo ready; sleep 1d & wait`,
	"hang":    `trap 'sleep 1d' TERM; echo ready; sleep 1d & wait`,
	"quick":   `trap 'exit 0' TERM; touch quick.ready; sleep 1d & wait`,
}

// scriptSpec returns a container that runs a line in BusyBox's shell.
func (s *fixture) scriptSpec(pod, line string) container.Spec {
	s.t.Helper()
	spec := s.spec(container.ID{Pod: pod, Name: "c"})
	spec.Args = []string{"/sh", "-c", line}

	root := filepath.Join(s.dir, "layers", spec.ID.String(), "upper")
	for name, text := range stopScripts {
		s.must(os.WriteFile(filepath.Join(root, name), []byte(text), 0o644))
	}
	for name, program := range map[string]string{"sh": "busybox", "tini": "tini-static"} {
		path, err := exec.LookPath(program)
		s.must(err)
		code, err := os.ReadFile(path)
		s.must(err)
		s.must(os.WriteFile(filepath.Join(root, name), code, 0o755))
	}
	for _, applet := range []string{"sleep", "touch"} {
		s.must(os.Symlink("sh", filepath.Join(root, applet)))
	}
	return spec
}

func TestExtendedStopLetsAProgramSave(t *testing.T) {
	if runUnderShim(t) {
		return
	}

	s := newFixture(t)
	s.serve()

	for pod, tt := range map[string]struct {
		line, signal string
		sharePIDs    bool
	}{
		"first-process":   {line: "exec sh save"},
		"under-a-shell":   {line: "sh save; true"},
		"nested-shells":   {line: "sh -c 'sh save; true'; true"},
		"exits-at-once":   {line: "trap exit TERM; sh save & wait"},
		"does-not-wait":   {line: "trap 'kill $!' TERM; sh save & wait"},
		"delays-its-trap": {line: "trap exit TERM; sh save; true"},
		"sigint":          {line: "sh save; true", signal: "SIGINT"},
		"under-tini":      {line: "exec tini -- sh -c 'sh save; true'"},
		"shared-pids":     {line: "sh save; true", sharePIDs: true},
		"in-background":   {line: "(until [ -e quick.ready ]; do sleep 0.1; done; exec sh save) & sh quick; true"},
	} {
		spec := s.scriptSpec(pod, tt.line)
		spec.StopSignal = tt.signal
		s.must(s.Prepare(t.Context(), container.Sandbox{Pod: pod, Hostname: pod, SharePIDs: tt.sharePIDs}))
		s.must(s.Start(t.Context(), spec))
		s.awaitLine(spec.ID, "ready")

		killed, err := s.StopExtended(t.Context(), spec.ID, 900*time.Millisecond, time.Minute)
		s.must(err)
		if killed || s.exited(spec.ID).ExitCode == 137 {
			t.Errorf("%s: the container was killed", pod)
		}
		if output := s.output(spec.ID); !slices.Contains(output, "saved") {
			t.Errorf("%s: got the output %q, want the end of the save", pod, output)
		}
	}
}

// With an extension of a day, the test would time out if that applied.
func TestExtendedStopKillsAProgramThatDoesNotFinish(t *testing.T) {
	if runUnderShim(t) {
		return
	}

	s := newFixture(t)
	s.serve()

	for pod, tt := range map[string]struct {
		line      string
		extension time.Duration
	}{
		"writes-forever": {"sh endless; true", 300 * time.Millisecond},
		"left-behind":    {"trap 'exit 0' TERM; sh endless & wait", 300 * time.Millisecond},
		"hangs":          {"sh hang; true", 24 * time.Hour},
		"has-no-handler": {"echo ready; while :; do echo x >>dump; sleep 0.05; done", 24 * time.Hour},
		"sleeps":         {"echo ready; sleep 1d; echo continued", 24 * time.Hour},
	} {
		id := s.start(s.scriptSpec(pod, tt.line))
		s.awaitLine(id, "ready")

		killed, err := s.StopExtended(t.Context(), id, 300*time.Millisecond, tt.extension)
		s.must(err)
		code := s.exited(id).ExitCode
		if !killed {
			t.Errorf("%s: got exit code %d without a kill; output: %q", pod, code, s.output(id))
		}
	}
}

func TestCanceledExtendedStopLeavesTheContainerStoppable(t *testing.T) {
	if runUnderShim(t) {
		return
	}

	s := newFixture(t)
	id := s.start(s.scriptSpec("pod", "sh endless; true"))
	s.awaitLine(id, "ready")

	ctx, cancel := context.WithTimeout(t.Context(), 300*time.Millisecond)
	defer cancel()
	if _, err := s.StopExtended(ctx, id, time.Hour, time.Hour); !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("got %v, want DeadlineExceeded", err)
	}
	if state := s.status(id).State; state != container.Running {
		t.Fatalf("the container is %s", state)
	}

	s.must(s.Stop(t.Context(), id, 0))
	if code := s.exited(id).ExitCode; code != 137 {
		t.Errorf("got exit code %d, want 137", code)
	}
}
