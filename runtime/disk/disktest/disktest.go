// Package disktest provides real file systems on loop devices for tests that run as root.
package disktest

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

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
