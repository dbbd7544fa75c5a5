//go:build kernel

package loopdev

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

func TestAttachCreatesMissingDeviceFile(t *testing.T) {
	emptyDev := t.TempDir()
	if err := unix.Mount("tmpfs", emptyDev, "tmpfs", 0, ""); err != nil {
		t.Fatal(err)
	}
	defer unix.Unmount(emptyDev, unix.MNT_DETACH)

	file, err := os.Create(filepath.Join(t.TempDir(), "image"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	want := bytes.Repeat([]byte("contents"), SectorSize)
	if _, err := file.Write(want); err != nil {
		t.Fatal(err)
	}

	device, err := attach(emptyDev, file, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()

	got, err := io.ReadAll(device)
	if err != nil || !bytes.Equal(got, want) {
		t.Errorf("read %d bytes from %s (%v), want the file's %d bytes", len(got), device.Name(), err, len(want))
	}
}

func TestAttachLeavesNoWriter(t *testing.T) {
	file, err := os.Create(filepath.Join(t.TempDir(), "image"))
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	device, err := Attach(file, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()

	if flags, err := unix.FcntlInt(device.Fd(), unix.F_GETFL, 0); err != nil || flags&unix.O_ACCMODE != unix.O_RDONLY {
		t.Errorf("open flags = %#o, %v; want read-only", flags, err)
	}
	if readOnly, err := unix.IoctlGetUint32(int(device.Fd()), unix.BLKROGET); err != nil || readOnly != 0 {
		t.Errorf("BLKROGET = %d, %v; want a writable device", readOnly, err)
	}
}

func TestConcurrentAttachesGetTheirOwnDevices(t *testing.T) {
	dir := t.TempDir()
	files := make([]*os.File, maxAttempts+20)
	for i := range files {
		file, err := os.Create(filepath.Join(dir, strconv.Itoa(i)))
		if err != nil {
			t.Fatal(err)
		}
		defer file.Close()
		if _, err := file.Write(bytes.Repeat([]byte{byte(i)}, SectorSize)); err != nil {
			t.Fatal(err)
		}
		files[i] = file
	}

	devices := make([]*os.File, len(files))
	errs := make([]error, len(files))
	var attaching sync.WaitGroup
	for i, file := range files {
		attaching.Go(func() { devices[i], errs[i] = Attach(file, 0) })
	}
	attaching.Wait()

	for i, device := range devices {
		if errs[i] != nil {
			t.Errorf("attach file %d: %v", i, errs[i])
			continue
		}
		defer device.Close()

		got, err := io.ReadAll(device)
		if err != nil || !bytes.Equal(got, bytes.Repeat([]byte{byte(i)}, SectorSize)) {
			t.Errorf("%s does not have the content of file %d (%v)", device.Name(), i, err)
		}
	}
}
