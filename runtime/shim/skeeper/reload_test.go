package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/runtime/shim"
)

// execShim starts a shim as "skeind run" does: the process writes its pending reload file and then
// executes the shim.
func execShim(s *fixture, reload string) *exec.Cmd {
	cmd := exec.Command("/bin/sh", "-c", `printf %s "$1" >"$2/reload.$$"; exec "$3" "$2" -- "$4"`, "sh", reload, string(s.dir), binary, os.Args[0])
	cmd.Env = append(shim.Environ(), "SKEEPER_TEST_ROLE="+s.role, "SKEEPER_TEST_DIR="+string(s.dir))
	return cmd
}

func TestSecondShimDoesNotChangeReloadFile(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "agent")
	first := execShim(s, "first")
	if err := first.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = first.Process.Signal(os.Interrupt)
		_ = first.Wait()
	})
	s.expect("agent")
	if out, err := execShim(s, "second").CombinedOutput(); err == nil {
		t.Errorf("a second shim started in the same directory: %s", out)
	}
	if text, err := os.ReadFile(s.dir.Reload()); err != nil || string(text) != "first" {
		t.Errorf("reload file = %q, %v, want the running shim's command", text, err)
	}
	if left, err := filepath.Glob(s.dir.Reload() + ".*"); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}
