//go:build kernel

package lab

import (
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// A host's mirror process can be the last process in the mount namespace that has its volumes.
func TestDownKillsProcessThatServesItsOwnMount(t *testing.T) {
	name := startLab(t, 1)
	l := loadLab(t, name)
	n := l.Nodes[0]

	mirror := exec.Command(l.exe, "mirror", t.TempDir(), l.cgroup(n))
	mirror.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNS}
	mirror.Stderr = t.Output()
	out, err := mirror.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := inNamespace(l.namespace(n), mirror.Start); err != nil {
		t.Fatal(err)
	}

	var abortPath string
	if _, err := fmt.Fscanf(out, "%q\n", &abortPath); err != nil {
		t.Fatalf("the volume was not mounted: %v", err)
	}
	abort, err := os.OpenFile(fmt.Sprintf("/proc/%d/root%s", mirror.Process.Pid, abortPath), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer abort.Close()

	if err := Down(t.Context(), name, t.Output()); err != nil {
		t.Errorf("down: %v", err)
		_, _ = abort.WriteString("1") // nothing else ends the deadlock
	}
	_ = mirror.Wait() // reports the signal
}
