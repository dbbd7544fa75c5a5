package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/runtime/shim"
)

// become starts a shim as "skeind run" does: the process notes what a reload
// shall execute, and becomes the shim.
func become(s *stage, reload string) *exec.Cmd {
	cmd := exec.Command("/bin/sh", "-c", `printf %s "$1" >"$2/reload.$$"; exec "$3" "$2" -- "$4"`, "sh", reload, string(s.dir), binary, os.Args[0])
	cmd.Env = append(shim.Environ(), "SKEEPER_TEST_ROLE="+s.role, "SKEEPER_TEST_DIR="+string(s.dir))
	return cmd
}

func TestAStartByMistakeDoesNotChangeWhatAReloadExecutes(t *testing.T) {
	t.Parallel()
	s := newStage(t, "agent")
	first := become(s, "first")
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = first.Process.Signal(os.Interrupt)
		_ = first.Wait()
	})
	s.hear("agent")
	if out, err := become(s, "second").CombinedOutput(); err == nil {
		t.Errorf("a second shim served the same folder: %s", out)
	}
	if text, err := os.ReadFile(s.dir.Reload()); err != nil || string(text) != "first" {
		t.Errorf("a reload would execute %q, %v, want what the shim that runs was started with", text, err)
	}
	if left, err := filepath.Glob(s.dir.Reload() + ".*"); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}
