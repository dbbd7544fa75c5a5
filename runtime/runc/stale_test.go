package runc

import (
	"log/slog"
	"os/exec"
	"testing"

	"github.com/skein-dev/skein/runtime/shim"
)

// The kernel can report an exit status for a process that died when its host went down, if the
// process had not been reaped yet. That status must be ignored.
func TestStaleContainerHasUnknownExitCode(t *testing.T) {
	t.Parallel()
	dir := shim.Dir(t.TempDir())
	if err := dir.Create(); err != nil {
		t.Fatal(err)
	}
	d := &Driver{shim: dir, log: slog.New(slog.DiscardHandler)}
	cmd := exec.CommandContext(t.Context(), "sleep", "1000")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	key, err := shim.Find(cmd.Process.Pid)
	if err != nil {
		t.Fatal(err)
	}
	b := &instance{proc: process{PID: key.PID, Start: key.Start, Boot: key.Boot}, stale: true}
	if b.pidfd, err = openPidfd(key); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = b.pidfd.Close() }()
	if e := d.findExit(b); e != nil {
		t.Errorf("running process: got exit %+v, want nil", e)
	}
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	if e := d.findExit(b); e == nil || e.Code != -1 {
		t.Errorf("got %+v, want exit code -1", e)
	}
}
