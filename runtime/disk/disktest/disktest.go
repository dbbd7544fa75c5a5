// Package disktest provides real file systems on loop devices for tests that run as root.
package disktest

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Mount formats a sparse image with mkfs.KIND and the given options, and mounts it until the test
// ends. It returns the mount point.
func Mount(t testing.TB, kind string, options ...string) string {
	t.Helper()
	image := filepath.Join(t.TempDir(), "image")
	dir := t.TempDir()
	const size = 300 << 20 // the minimum for xfs
	if err := errors.Join(os.WriteFile(image, nil, 0o600), os.Truncate(image, size)); err != nil {
		t.Fatal(err)
	}
	for _, cmd := range []*exec.Cmd{
		exec.Command("mkfs."+kind, append(append([]string{"-q"}, options...), image)...),
		exec.Command("mount", "-t", kind, "-o", "loop", image, dir),
	} {
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, out)
		}
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

// Unmount unmounts a file system completely, and fails if the test has left one of its files open.
func Unmount(dir string) error {
	return whenIdle(func() error { return unix.Unmount(dir, 0) })
}

// RemountReadOnly makes a file system read-only, and fails if the test has left a file open for writing.
func RemountReadOnly(dir string) error {
	return whenIdle(func() error { return unix.Mount("", dir, "", unix.MS_REMOUNT|unix.MS_RDONLY, "") })
}

// whenIdle repeats an operation while its file system is busy. A child process that any goroutine starts
// has all descriptors of the test until its execve(2), even those that the test has closed meanwhile.
func whenIdle(operation func() error) error {
	deadline := time.Now().Add(10 * time.Second)
	for {
		err := operation()
		if !errors.Is(err, unix.EBUSY) || time.Now().After(deadline) {
			return err
		}
		time.Sleep(time.Millisecond)
	}
}
