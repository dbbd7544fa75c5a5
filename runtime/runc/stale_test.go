package runc

import (
	"log/slog"
	"os/exec"
	"testing"

	"github.com/skein-dev/skein/runtime/shim"
)

// Where the kernel tells how a process ended, it also tells of those that went with
// their machine, as long as nobody has reaped them.
func TestWhatWentWithItsMachineHasNoExitCodeOfItsOwn(t *testing.T) {
	t.Parallel()
	dir := shim.Dir(t.TempDir())
	if err := dir.Make(); err != nil {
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
	if e := d.exitOf(b); e != nil {
		t.Errorf("it runs, and has ended with %+v", e)
	}
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	if e := d.exitOf(b); e == nil || e.Code != -1 {
		t.Errorf("it ended with %+v, want a code that nobody knows", e)
	}
}
