//go:build kernel

package blockdev

import (
	"errors"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestSupportedNamesMissingModule(t *testing.T) {
	t.Parallel()
	if err := Supported(); err != nil {
		t.Fatal(err)
	}
	for module, device := range map[string]string{"fuse": "/dev/fuse", "loop": "/dev/loop-control"} {
		t.Run(module, func(t *testing.T) {
			isolateMounts(t)
			// A device on a nodev mount cannot be opened, like one without a driver.
			if err := unix.Mount(device, device, "", unix.MS_BIND, ""); err != nil {
				t.Fatal(err)
			}
			if err := unix.Mount("", device, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_NODEV, ""); err != nil {
				t.Fatal(err)
			}
			if err := Supported(); !errors.Is(err, unix.EACCES) || !strings.Contains(err.Error(), "modprobe "+module) {
				t.Errorf("got %v, want an error that names the module", err)
			}
		})
	}
}
