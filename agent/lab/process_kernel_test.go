//go:build kernel

package lab

import (
	"bufio"
	"errors"
	"fmt"
	"os/exec"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// A killed process must not be the one that unmounts the file systems of its namespace.
func TestHeldMountNamespaceOutlivesItsProcess(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", `mount -t tmpfs none "$1"; echo mounted; exec sleep 600`, "sh", dir)
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNS}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := bufio.NewReader(out).ReadString('\n'); err != nil {
		t.Fatalf("the file system was not mounted: %v", err)
	}
	unmounted := watchUnmount(t, fmt.Sprintf("/proc/%d/root%s", cmd.Process.Pid, dir))

	release := holdMountNamespaces([]process{{PID: cmd.Process.Pid}})
	if err := cmd.Process.Kill(); err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait() // reports the signal
	if unmounted() {
		t.Fatal("the killed process unmounted the file system")
	}

	release()
	if !poll(t.Context(), killTimeout, unmounted) {
		t.Error("the file system is still mounted after the release")
	}
}

// watchUnmount returns a function that reports whether the file system at path has been unmounted.
func watchUnmount(t *testing.T, path string) func() bool {
	t.Helper()
	fd, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Close(fd) })

	// The kernel reports an unmount whichever event is requested.
	if _, err := unix.InotifyAddWatch(fd, path, unix.IN_DELETE_SELF); err != nil {
		t.Fatal(err)
	}

	return func() bool {
		n, err := unix.Read(fd, make([]byte, 4096))
		if err != nil && !errors.Is(err, unix.EAGAIN) {
			t.Fatal(err)
		}
		return n > 0
	}
}
