//go:build kernel

package mirror_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/volume/mirror"
)

func TestDirWorksOnFullDisk(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size=2m"))
	defer unix.Unmount(dir, unix.MNT_DETACH)
	d := mirror.Dir(dir)
	f, err := d.Open(mirror.ImageFile)
	must(t, err)
	defer f.Close()
	must(t, f.Reserve(mib), d.WriteFile("small", []byte("1")), d.WriteFile("small", []byte("2")))
	if err := os.WriteFile(filepath.Join(dir, "filler"), make([]byte, 2*mib), 0o600); !errors.Is(err, unix.ENOSPC) {
		t.Fatalf("filling the disk returned %v", err)
	}
	_, err = f.WriteAt(fill(1, mib), 0)
	must(t, err, f.Zero(0, mib/2), f.Sync(), d.WriteFile("small", []byte("three")), d.WriteFile("small", []byte("four")))
	if got, err := d.ReadFile("small"); string(got) != "four" {
		t.Errorf("read %q, %v", got, err)
	}
}
