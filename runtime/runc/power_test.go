//go:build kernel

package runc

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/container"
	"github.com/skein-dev/skein/runtime/disk/disktest"
)

// A started container's records survive a power failure, simulated by shutting down ext4 without
// flushing its journal.
func TestRecordsSurvivePowerFailure(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	s := newFixture(t)
	image := filepath.Join(s.dir, "disk")
	s.must(os.WriteFile(image, nil, 0o600))
	s.must(os.Truncate(image, 32<<20))
	state := s.cfg.StateDir
	mount := func() {
		t.Helper()
		if out, err := exec.Command("mount", "-o", "loop", image, state).CombinedOutput(); err != nil {
			t.Fatalf("mount a loop device: %v: %s", err, out)
		}
	}
	if out, err := exec.Command("mkfs.ext4", "-q", "-F", image).CombinedOutput(); err != nil {
		t.Fatalf("mkfs.ext4: %v: %s", err, out)
	}
	mount()
	t.Cleanup(func() { _ = unix.Unmount(state, unix.MNT_DETACH) })
	s.open()
	id := s.start(s.spec(container.ID{Pod: "pod", Name: "c"}, "sleep"))
	s.sync(s.instance(id))

	dir, err := os.Open(state)
	s.must(err)
	const shutdown, withoutLog = 0x8004587d, 2 // EXT4_IOC_SHUTDOWN
	how := uint32(withoutLog)
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, dir.Fd(), shutdown, uintptr(unsafe.Pointer(&how)))
	s.must(dir.Close())
	if errno != 0 {
		t.Fatal(errno)
	}
	s.must(disktest.Unmount(state))
	mount()

	s.open()
	if got := s.status(id); got.State != container.Running || got.Labels["a"] != "label" { // the host did not really reboot
		t.Errorf("got %+v, want it running with its labels", got)
	}
	if got, err := s.sandbox("pod"); err != nil || got.Hostname != "host-pod" {
		t.Errorf("sandbox = %+v, %v; want hostname host-pod", got, err)
	}
	s.must(s.RemoveSandbox(t.Context(), "pod"))
}
