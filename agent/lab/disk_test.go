//go:build kernel

package lab

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func TestDiskReattachesDespiteLeakedMount(t *testing.T) {
	name := startLabWith(t, Options{Nodes: 1, Disk: minDiskSize})
	other := exec.CommandContext(t.Context(), "sleep", "infinity")
	other.SysProcAttr = &syscall.SysProcAttr{Unshareflags: unix.CLONE_NEWNS} // gets private copies of all mounts
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = other.Process.Kill()
		_ = other.Wait()
	}()
	l, err := Open(t.Context(), name, t.Output())
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if err := l.Kill(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	if err := l.Heal(t.Context()); err != nil {
		t.Fatalf("heal: %v", err)
	}
	if n := l.Nodes[0]; !isMount(l.dataDir(n)) || !l.responds(t.Context(), n) {
		t.Error("after Heal, the node has no disk or does not respond")
	}
}

func TestPowerLossDropsUnsyncedWrites(t *testing.T) {
	name := startLabWith(t, Options{Nodes: 1, Disk: minDiskSize})
	l, err := Open(t.Context(), name, t.Output())
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	dir := l.dataDir(l.Nodes[0])
	write := func(name string, sync bool) {
		t.Helper()
		f, err := os.Create(filepath.Join(dir, name))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if _, err := f.WriteString(name); err != nil {
			t.Fatal(err)
		}
		if sync {
			if err := f.Sync(); err != nil {
				t.Fatal(err)
			}
		}
	}
	write("synced", true)
	write("unsynced", false)
	if err := l.Kill(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	if err := l.Heal(t.Context()); err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"synced": "synced", "unsynced": ""} {
		if got, _ := os.ReadFile(filepath.Join(dir, name)); string(got) != want {
			t.Errorf("the %s file has %q, want %q", name, got, want)
		}
	}
}

func TestCleanupEmptiesMountedDataDirectory(t *testing.T) {
	data := t.TempDir()
	if err := unix.Mount("test", data, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(data, unix.MNT_DETACH) })
	checkRemoveData(t, data, true)
}
