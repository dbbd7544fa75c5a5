//go:build kernel

package transfer

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestMountedFileIsOverwritten(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	source := filepath.Join(dir, "source")
	inVolume := filepath.Join(dir, "volume")
	mountPoint := filepath.Join(dir, "app.conf")
	err := errors.Join(
		os.WriteFile(source, []byte("new"), 0o600),
		os.WriteFile(inVolume, []byte("old and longer"), 0o600),
		os.WriteFile(mountPoint, nil, 0o600),
		unix.Mount(inVolume, mountPoint, "", unix.MS_BIND, ""),
	)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(mountPoint, unix.MNT_DETACH) })

	var packed bytes.Buffer
	if err := new(copier).pack(&packed, source); err != nil {
		t.Fatal(err)
	}
	if err := new(copier).unpack(&packed, mountPoint, false); err != nil {
		t.Fatal(err)
	}

	if got, err := os.ReadFile(inVolume); err != nil || string(got) != "new" {
		t.Errorf("the volume has %q (%v), want the new content", got, err)
	}
	if names := tree(t, dir); len(names) != 4 { // the directory and its three files
		t.Errorf("left behind: %q", names)
	}
}
