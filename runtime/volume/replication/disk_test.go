//go:build kernel

package replication

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk/disktest"
)

// mountDisk mounts a file system on a temporary directory.
func mountDisk(t *testing.T, kind, source, options string) string {
	t.Helper()
	dir := t.TempDir()
	if out, err := exec.Command("mount", "-t", kind, "-o", options, source, dir).CombinedOutput(); err != nil {
		t.Fatalf("mount: %v: %s", err, out)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

func TestFullDiskKeepsLastReplica(t *testing.T) {
	t.Parallel()
	a := volumeWith(t, "v1", 1, map[string]string{"a": "one"})
	b := Open(mountDisk(t, "tmpfs", "skein", "size=8m"))
	first := strings.Repeat("0123456789abcdef", 10<<16) // 10 MiB
	write(t, a.volumePath("v1", dataDir, "big"), first)
	if _, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1}); !errors.Is(err, ErrFull) {
		t.Errorf("first transfer to a small disk: got %v, want ErrFull", err)
	}
	if list, err := b.Replicas(); err != nil || len(list) != 0 {
		t.Errorf("replicas after the failure: got %+v, %v; want none", list, err)
	}
	write(t, a.volumePath("v1", dataDir, "big"), "small")
	copyOnce(t, b, a)
	write(t, a.volumePath("v1", dataDir, "big"), first)
	write(t, a.volumePath("v1", dataDir, "a"), "two")
	if _, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1}); !errors.Is(err, ErrFull) {
		t.Errorf("update: got %v, want ErrFull", err)
	}
	if c, err := b.Replica("v1"); err != nil || c.Number != 1 {
		t.Errorf("Replica after the failed update = %+v, %v; want number 1", c, err)
	}
	wantText(t, b.replicaPath("v1", dataDir, "a"), "one")
	wantText(t, b.replicaPath("v1", dataDir, "big"), "small")
}

// TestReplicaSurvivesPowerLoss crashes the receiver at random steps and discards all unsynced data.
func TestReplicaSurvivesPowerLoss(t *testing.T) {
	image := t.TempDir() + "/disk"
	if err := errors.Join(os.WriteFile(image, nil, 0o600), os.Truncate(image, 64<<20)); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("mkfs.ext4", "-q", "-F", image).CombinedOutput(); err != nil {
		t.Fatalf("mkfs.ext4: %v: %s", err, out)
	}
	g := newRandomVolume(t, 1)
	last := 0
	for nth := 0; nth < 100 || last == 0 && nth < 1000; nth += 1 + g.rand.IntN(20) { // until a replica has been completed
		// Use a new image each time, because a process started concurrently on this host may still
		// hold the previous mount.
		next := fmt.Sprint(t.TempDir(), "/disk")
		if out, err := exec.Command("cp", "--sparse=always", image, next).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		if err := os.Remove(image); err != nil {
			t.Fatal(err)
		}
		image = next
		dir := mountDisk(t, "ext4", image, "loop")
		b := Open(dir)
		c, err := b.finish(t.Context(), "v1")
		if err != nil {
			t.Fatalf("after a power loss before step %d: %v", nth, err)
		}
		if c.Number > 0 {
			last = g.findState("after a power loss", b.replicaPath("v1", dataDir), last)
		}
		g.replicateAndCrash(b, nth)
		root, err := os.Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		const shutdown, withoutLog = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN
		flags := uint32(withoutLog)
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, root.Fd(), shutdown, uintptr(unsafe.Pointer(&flags)))
		if err := root.Close(); errno != 0 || err != nil {
			t.Fatal(errno, err)
		}
		if err := disktest.Unmount(dir); err != nil { // fails if a file was left open
			t.Fatal(err)
		}
		g.mutate(g.rand.IntN(6))
	}
	if last == 0 {
		t.Error("no replica was ever completed")
	}
}
