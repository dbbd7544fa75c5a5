//go:build kernel

package volume

import (
	"fmt"
	"os"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

// These tests create mounts, so they need root and their own mount namespace.
func TestMain(m *testing.M) {
	if os.Getenv("SKEIN_VOLUME_TEST") == "" {
		os.Exit(reexec())
	}
	if err := unix.Mount("", "/", "", unix.MS_PRIVATE|unix.MS_REC, ""); err != nil {
		fmt.Fprintln(os.Stderr, "these tests need root:", err)
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// reexec runs this program again in a new mount namespace.
func reexec() int {
	attr := &os.ProcAttr{
		Files: []*os.File{os.Stdin, os.Stdout, os.Stderr}, Env: append(os.Environ(), "SKEIN_VOLUME_TEST=1"),
		Sys: &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS},
	}
	p, err := os.StartProcess("/proc/self/exe", os.Args, attr)
	if err != nil {
		fmt.Fprintln(os.Stderr, "these tests need root:", err)
		return 1
	}
	state, err := p.Wait()
	if err != nil {
		return 1
	}
	return state.ExitCode()
}
