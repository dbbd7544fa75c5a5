//go:build kernel

package lab

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/containerd/containerd/v2/plugins/snapshots/overlay/overlayutils"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/disk/disktest"
	"github.com/skein-dev/skein/runtime/shim"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// mountTemp mounts a file system until the test ends, and returns the mount point.
func mountTemp(t *testing.T, kind, options string) string {
	t.Helper()
	dir := t.TempDir()
	noError(t, unix.Mount(kind, dir, kind, 0, options))
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

// mountDisk mounts an ext4 file system of 8 GiB, of which used bytes are allocated.
func mountDisk(t *testing.T, used int64) string {
	t.Helper()
	holder := &Lab{dir: t.TempDir()}
	noError(t, holder.mountImage(filepath.Join(t.TempDir(), "image"), 8<<30))
	t.Cleanup(func() { unix.Unmount(holder.dir, unix.MNT_DETACH) })

	ballast, err := os.Create(filepath.Join(holder.dir, "ballast"))
	noError(t, err)
	defer ballast.Close()
	noError(t, unix.Fallocate(int(ballast.Fd()), 0, 0, used))
	return holder.dir
}

func expectMissing(t *testing.T, path string) {
	t.Helper()
	if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("stat %s: got %v, want it not to exist", path, err)
	}
}

func TestFilesAreStoredOnDisk(t *testing.T) {
	dir := mountDisk(t, 1)
	noError(t, unix.Mount("", dir, "", unix.MS_SHARED, "")) // as under systemd
	t.Setenv(storageVar, dir)
	name := startLab(t, 1)

	stored, err := os.Open(filepath.Join(dir, name, "n1", "agent.log"))
	noError(t, err)
	defer stored.Close()
	if documented := filepath.Join("/run/skein/lab", name, "n1", "agent.log"); !sameFile(stored, documented) {
		t.Errorf("%s is not %s", documented, stored.Name())
	}

	inner := filepath.Join(rootDir, name, "inner")
	noError(t, os.Mkdir(inner, 0o700))
	noError(t, unix.Mount("tmpfs", inner, "tmpfs", 0, ""))
	if isMount(filepath.Join(dir, name, "inner")) {
		t.Error("a mount in the lab also appears in its storage")
	}

	t.Setenv(storageVar, "") // later commands find the files without the setting
	noError(t, Down(t.Context(), name, t.Output()))
	expectMissing(t, filepath.Join(dir, name))
}

func TestUnsuitableDiskGetsAnImage(t *testing.T) {
	layers := fmt.Sprintf("lowerdir=%s,upperdir=%s,workdir=%s", t.TempDir(), t.TempDir(), t.TempDir())
	for desc, dir := range map[string]string{
		"overlay":     mountTemp(t, "overlay", layers),
		"nearly full": mountDisk(t, 6500<<20),
	} {
		t.Run(desc, func(t *testing.T) {
			t.Setenv(storageVar, dir)
			name := startLab(t, 1)
			node := filepath.Join(rootDir, name, "n1")

			if err := overlayutils.Supported(node); err != nil {
				t.Errorf("the node cannot store images: %v", err)
			}
			var stat unix.Statfs_t
			noError(t, unix.Statfs(node, &stat))
			if used, total := disk.InUse(&stat); used > total/10 {
				t.Errorf("the node sees %d of %d bytes in use, want an empty disk", used, total)
			}

			t.Setenv(storageVar, "")
			noError(t, Down(t.Context(), name, t.Output()))
			expectMissing(t, filepath.Join(dir, name))
		})
	}
}

func TestUnusableStorageIsRefused(t *testing.T) {
	name := fmt.Sprint("t-refused-", os.Getpid())
	for desc, tt := range map[string]struct{ dir, want string }{
		"too small": {disktest.Mount(t, "ext4"), "a lab needs at least 1"},
		"read-only": {mountTemp(t, "tmpfs", "ro"), "read-only file system"},
		"relative":  {"labs", "must be an absolute path"},
	} {
		t.Run(desc, func(t *testing.T) {
			t.Setenv(storageVar, tt.dir)
			err := Up(t.Context(), Options{Name: name, Port: freePort(t)})

			refusal, ok := errors.AsType[*Error](err)
			if !ok || !strings.Contains(refusal.Text, tt.want) {
				t.Fatalf("got %v, want %q", err, tt.want)
			}
			if message := refusal.Text + refusal.Hint(); !strings.Contains(message, storageVar) {
				t.Errorf("%q does not name the setting", message)
			}
			expectMissing(t, filepath.Join(rootDir, name))
			expectMissing(t, filepath.Join(tt.dir, name))
		})
	}
}

func TestExistingFilesInStorage(t *testing.T) {
	name := fmt.Sprint("t-existing-", os.Getpid())
	for desc, tt := range map[string]struct {
		bootID      string // empty for a directory that no lab created
		upDeletes   bool
		downDeletes bool
	}{
		"the user's files":            {},
		"a lab before the reboot":     {bootID: "earlier", upDeletes: true, downDeletes: true},
		"a lab with a different /run": {bootID: shim.BootID(), downDeletes: true},
	} {
		t.Run(desc, func(t *testing.T) {
			t.Setenv(storageVar, t.TempDir())
			path := filepath.Join(os.Getenv(storageVar), name)
			noError(t, os.MkdirAll(filepath.Join(path, "files"), 0o700))
			if tt.bootID != "" {
				noError(t, storageRecord{Path: path, BootID: tt.bootID}.write(path))
			}
			deleted := func() bool {
				_, err := os.Stat(filepath.Join(path, "files"))
				return err != nil
			}

			l, err := create(t.Context(), name, false, t.Output())
			created := err == nil
			if created {
				l.Close()
			}
			if created != tt.upDeletes || deleted() != tt.upDeletes {
				t.Errorf("up: error %v, files deleted: %v, want %v", err, deleted(), tt.upDeletes)
			}

			noError(t, Down(t.Context(), name, t.Output()))
			if deleted() != tt.downDeletes {
				t.Errorf("down: files deleted: %v, want %v", deleted(), tt.downDeletes)
			}
		})
	}
}

func TestVacateCgroup(t *testing.T) {
	all, err := mounts()
	noError(t, err)
	i := slices.IndexFunc(all, func(m mount) bool { return m.kind == "cgroup2" })
	var hierarchy string
	if i >= 0 {
		hierarchy = all[i].point
	} else {
		hierarchy = mountTemp(t, "cgroup2", "")
	}

	container, err := os.MkdirTemp(hierarchy, "skein-test-")
	noError(t, err)
	defer os.Remove(container)
	defer os.Remove(filepath.Join(container, "init"))

	shell := exec.Command("sleep", "600")
	noError(t, shell.Start())
	defer shell.Wait()
	defer shell.Process.Kill()
	pid := strconv.Itoa(shell.Process.Pid)
	noError(t, os.WriteFile(filepath.Join(container, "cgroup.procs"), []byte(pid), 0))

	noError(t, vacateCgroup(container))

	moved, err := os.ReadFile(filepath.Join(container, "init", "cgroup.procs"))
	noError(t, err)
	expect(t, "processes in the child cgroup", string(moved), pid+"\n")
}
