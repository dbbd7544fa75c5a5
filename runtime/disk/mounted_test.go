//go:build kernel

package disk

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk/disktest"
)

func TestMountedTouchesMountPoint(t *testing.T) {
	dir := t.TempDir()
	if err := unix.Mount("skein", dir, "tmpfs", 0, "size=64k"); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	if err := Mounted(dir).Touch(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(filepath.Join(dir, touchFile)); err != nil {
		t.Errorf("the mounted disk was not touched: %v", err)
	}
	if err := disktest.RemountReadOnly(dir); err != nil {
		t.Fatal(err)
	}
	if err := Mounted(dir).Touch(); !errors.Is(err, unix.EROFS) {
		t.Errorf("Touch on a read-only mount = %v, want EROFS", err)
	}
}
