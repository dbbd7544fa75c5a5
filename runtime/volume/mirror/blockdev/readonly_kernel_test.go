//go:build kernel

package blockdev

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// mountOverlay cuts off the file system without unmounting it cleanly, and mounts it read-only
// through an Overlay.
func (v *testVolume) mountOverlay() (*os.File, error) {
	v.detach()
	v.t.Setenv(overlayEnv, "true")
	loop := v.attach()
	defer loop.Close()
	return loop.MountReadOnly()
}

func (v *testVolume) writeSynced(name string, content []byte) {
	file, err := os.Create(v.path(name))
	check(v.t, err)
	defer file.Close()
	_, err = file.Write(content)
	check(v.t, err)
	check(v.t, file.Sync())
}

func pathIn(root *os.File, name string) string {
	return fmt.Sprintf("/proc/self/fd/%d/%s", root.Fd(), name)
}

func TestReadOnlyMountReplaysJournalInOverlay(t *testing.T) {
	v := newVolume(t)
	v.writeSynced("file", []byte("only the journal has this name"))
	v.detach()
	before, err := os.ReadFile(v.image)
	check(t, err)
	const incompatibleFeaturesOffset, needsRecovery = superblockStart + 0x60, 4
	if before[incompatibleFeaturesOffset]&needsRecovery == 0 {
		t.Fatal("the file system needs no recovery")
	}

	root, err := v.mountOverlay()
	check(t, err)
	defer root.Close()

	if got, err := os.ReadFile(pathIn(root, "file")); string(got) != "only the journal has this name" {
		t.Errorf("got %q, %v for the synced file", got, err)
	}
	if err := os.WriteFile(pathIn(root, "new"), nil, 0o600); !errors.Is(err, unix.EROFS) {
		t.Errorf("got %v for a write, want EROFS", err)
	}

	var st unix.Statfs_t
	check(t, unix.Fstatfs(int(root.Fd()), &st))
	const flags = unix.ST_RDONLY | unix.ST_NOSUID | unix.ST_NODEV | unix.ST_NOEXEC
	if st.Flags&flags != flags {
		t.Errorf("got the mount flags %#x, want %#x among them", st.Flags, flags)
	}

	after, err := os.ReadFile(v.image)
	check(t, err)
	if !bytes.Equal(before, after) {
		t.Error("the image has changed")
	}
}

func TestReadOnlyMountEndsWithItsDescriptor(t *testing.T) {
	v := newVolume(t)
	check(t, v.dir.Sync())
	root, err := v.mountOverlay()
	check(t, err)
	defer root.Close()

	mounts, err := os.ReadFile("/proc/thread-self/mounts")
	check(t, err)
	if strings.Contains(string(mounts), root.Name()+" ") {
		t.Errorf("%s is in the mount table", root.Name())
	}

	// The file is missing once the device is detached, and changes if another test attaches it.
	backingFile := filepath.Join("/sys/block", filepath.Base(root.Name()), "loop/backing_file")
	attached := func() bool {
		path, _ := os.ReadFile(backingFile)
		return strings.Contains(string(path), v.image)
	}
	if !attached() {
		t.Fatal("the loop device is not attached")
	}

	root.Close()
	for deadline := time.Now().Add(time.Minute); attached(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the loop device is still attached")
		}
	}
}

func TestReadOnlyMountReportsLostSource(t *testing.T) {
	v := newVolume(t)
	v.writeSynced("file", bytes.Repeat([]byte("text"), 1<<18))
	root, err := v.mountOverlay()
	check(t, err)
	defer root.Close()

	check(t, os.Truncate(v.image, blockSize))
	if got, err := os.ReadFile(pathIn(root, "file")); !errors.Is(err, unix.EIO) {
		t.Errorf("got %d bytes and the error %v, want EIO", len(got), err)
	}
}

func TestReadOnlyMountRefusesDamagedFileSystem(t *testing.T) {
	v := newVolume(t)
	v.detach()
	check(t, os.WriteFile(v.image, make([]byte, imageSize), 0o600))

	if _, err := v.mountOverlay(); !errors.Is(err, ErrDamaged) {
		t.Errorf("got %v, want ErrDamaged", err)
	}
}
