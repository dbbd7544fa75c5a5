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
)

// mountDisk mounts a file system of its own.
func mountDisk(t *testing.T, kind, source, options string) string {
	t.Helper()
	dir := t.TempDir()
	if out, err := exec.Command("mount", "-t", kind, "-o", options, source, dir).CombinedOutput(); err != nil {
		t.Fatalf("mount: %v: %s", err, out)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

func TestAFullDiskKeepsTheLastCopyAndIsTold(t *testing.T) {
	t.Parallel()
	a := volumeWith(t, "v1", 1, map[string]string{"a": "one"})
	b := Open(mountDisk(t, "tmpfs", "skein", "size=8m"))
	first := strings.Repeat("0123456789abcdef", 10<<16) // 10 MiB
	write(t, a.volume("v1", dataDir, "big"), first)
	if _, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1}); !errors.Is(err, ErrFull) {
		t.Errorf("the first copy onto a small disk: got %v, want ErrFull", err)
	}
	if list, err := b.Copies(); err != nil || len(list) != 0 {
		t.Errorf("what it leaves: got %+v, %v; want nothing", list, err)
	}
	write(t, a.volume("v1", dataDir, "big"), "small")
	copyOnce(t, b, a)
	write(t, a.volume("v1", dataDir, "big"), first)
	write(t, a.volume("v1", dataDir, "a"), "two")
	if _, err := b.copyOne(t.Context(), a, single{ID: "v1", Generation: 1}); !errors.Is(err, ErrFull) {
		t.Errorf("the next copy: got %v, want ErrFull", err)
	}
	if c, err := b.Copy("v1"); err != nil || c.Number != 1 {
		t.Errorf("the last whole copy: got %+v, %v", c, err)
	}
	wantText(t, b.copy("v1", dataDir, "a"), "one")
	wantText(t, b.copy("v1", dataDir, "big"), "small")
}

// TestACopyOutlivesALossOfPower has the disk of the copy forget whatever was not synced, from
// some step on.
func TestACopyOutlivesALossOfPower(t *testing.T) {
	image := t.TempDir() + "/disk"
	if err := errors.Join(os.WriteFile(image, nil, 0o600), os.Truncate(image, 64<<20)); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("mkfs.ext4", "-q", "-F", image).CombinedOutput(); err != nil {
		t.Fatalf("mkfs.ext4: %v: %s", err, out)
	}
	g := newGarden(t, 1)
	last := 0
	for nth := 0; nth < 100 || last == 0 && nth < 1000; nth += 1 + g.rand.IntN(20) { // until one was whole
		// A disk of its own each time: a process that was started elsewhere on this machine
		// meanwhile may hold the last one.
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
			t.Fatalf("after a loss of power before step %d: %v", nth, err)
		}
		if c.Number > 0 {
			last = g.has("after a loss of power", b.copy("v1", dataDir), last)
		}
		g.crashing(b, nth)
		top, err := os.Open(dir)
		if err != nil {
			t.Fatal(err)
		}
		const shutdown, withoutLog = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN
		how := uint32(withoutLog)
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, top.Fd(), shutdown, uintptr(unsafe.Pointer(&how)))
		if err := top.Close(); errno != 0 || err != nil {
			t.Fatal(errno, err)
		}
		if err := unix.Unmount(dir, 0); err != nil { // a file was left open
			t.Fatal(err)
		}
		g.grow(g.rand.IntN(6))
	}
	if last == 0 {
		t.Error("no copy was ever whole")
	}
}
