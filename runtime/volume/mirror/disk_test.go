package mirror_test

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/volume/mirror"
	"github.com/skein-dev/skein/runtime/volume/mirror/mirrortest"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

type testDisk struct {
	mirror.Disk
	truncate, remove func()
}

// forEachDisk runs a test on a real and on a fake disk, each with an image of 16 MiB.
func forEachDisk(t *testing.T, test func(*testing.T, testDisk, mirror.File)) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "copy")
	fake := mirrortest.NewDisk(0)
	path := filepath.Join(dir, mirror.ImageFile)
	for name, d := range map[string]testDisk{
		"Dir":  {mirror.Dir(dir), func() { os.Truncate(path, mib) }, func() { os.Remove(path) }},
		"fake": {fake.Mount(), func() { fake.Truncate(mirror.ImageFile, mib) }, func() { fake.Remove(mirror.ImageFile) }},
	} {
		t.Run(name, func(t *testing.T) {
			f, err := d.Open(mirror.ImageFile)
			must(t, err)
			defer f.Close()
			must(t, f.Reserve(16*mib))
			test(t, d, f)
		})
	}
}

func TestDiskStoresData(t *testing.T) {
	t.Parallel()
	forEachDisk(t, func(t *testing.T, d testDisk, f mirror.File) {
		if next := f.NextData(0); next < 16*mib {
			t.Errorf("a new file has data at offset %d", next)
		}
		want := bytes.Repeat([]byte{7}, 256<<10)
		_, err := f.WriteAt(want, 8*mib)
		if next := f.NextData(4 * mib); next > 8*mib {
			t.Errorf("NextData = %d, which skips unsynced data", next)
		}
		must(t, err, f.Zero(8*mib+100, 10000), f.Reserve(mib), f.Sync())
		clear(want[100:10100])
		f, err = d.Open(mirror.ImageFile)
		must(t, err)
		defer f.Close()
		got := make([]byte, len(want))
		if _, err := f.ReadAt(got, 8*mib); err != nil || !bytes.Equal(got, want) || f.Size() != 16*mib {
			t.Errorf("the reopened file has %d bytes, or other data (%v)", f.Size(), err)
		}
	})
}

func TestDiskReplacesFiles(t *testing.T) {
	t.Parallel()
	forEachDisk(t, func(t *testing.T, d testDisk, _ mirror.File) {
		if _, err := d.ReadFile("small"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("reading a missing file returned %v", err)
		}
		for _, want := range []string{"a long first version", "second", "third", ""} {
			must(t, d.WriteFile("small", []byte(want)))
			if got, err := d.ReadFile("small"); string(got) != want || err != nil {
				t.Errorf("read %q, %v; want %q", got, err, want)
			}
		}
	})
}

func TestDiskRemovesFiles(t *testing.T) {
	t.Parallel()
	forEachDisk(t, func(t *testing.T, d testDisk, _ mirror.File) {
		other, err := d.Open("other")
		must(t, err)
		must(t, other.Close(), d.Remove("other"), d.Remove("missing"))

		names, err := d.List()
		if err != nil || !slices.Equal(names, []string{mirror.ImageFile}) {
			t.Errorf("List = %v, %v; want only the image", names, err)
		}
	})
}

func TestTruncatedImageDoesNotReadAsZeros(t *testing.T) {
	t.Parallel()
	forEachDisk(t, func(t *testing.T, d testDisk, f mirror.File) {
		d.truncate()
		_, writeErr := f.WriteAt(fill(1, sectorSize), 16*mib-sectorSize)
		reserveErr := f.Reserve(32 * mib)
		_, readErr := f.ReadAt(make([]byte, sectorSize), 8*mib)
		if syncErr := f.Sync(); writeErr == nil || reserveErr == nil || readErr == nil || syncErr == nil {
			t.Errorf("write: %v, reserve: %v, read: %v, sync: %v; want four errors", writeErr, reserveErr, readErr, syncErr)
		}
		if next := f.NextData(8 * mib); next != 8*mib {
			t.Errorf("NextData = %d, which reports the lost data as a hole", next)
		}
	})
}

func TestDeletedImageFailsSync(t *testing.T) {
	t.Parallel()
	forEachDisk(t, func(t *testing.T, d testDisk, f mirror.File) {
		d.remove()
		if f.Sync() == nil {
			t.Error("the sync succeeded")
		}
	})
}

func TestDirDropsCachedRange(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var st unix.Statfs_t
	must(t, unix.Statfs(dir, &st))
	if st.Type != unix.EXT4_SUPER_MAGIC && st.Type != unix.XFS_SUPER_MAGIC {
		t.Skip("needs ext4 or XFS")
	}

	f, err := mirror.Dir(dir).Open(mirror.ImageFile)
	must(t, err)
	defer f.Close()
	_, err = f.WriteAt(fill(1, 8*mib), 0)
	must(t, err, f.Sync())

	file, err := os.Open(filepath.Join(dir, mirror.ImageFile))
	must(t, err)
	defer file.Close()
	mapped, err := unix.Mmap(int(file.Fd()), 4*mib, sectorSize, unix.PROT_READ, unix.MAP_SHARED)
	must(t, err)
	defer unix.Munmap(mapped)

	f.DropCache(4*mib, 4*mib)
	var resident byte
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mapped[0])), sectorSize, uintptr(unsafe.Pointer(&resident)))
	if errno != 0 || resident&1 != 0 {
		t.Errorf("the range is still cached (%v)", errno)
	}
}

func TestDirReservesSpace(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	f, err := mirror.Dir(dir).Open(mirror.ImageFile)
	must(t, err)
	defer f.Close()
	must(t, f.Reserve(16*mib), f.Zero(0, 8*mib))
	if err := f.Reserve(1 << 62); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("reserving more than the disk has returned %v", err)
	}
	var st syscall.Stat_t
	must(t, syscall.Stat(filepath.Join(dir, mirror.ImageFile), &st))
	if st.Size != 16*mib || f.Size() != st.Size || st.Blocks*512 < st.Size {
		t.Errorf("the file has %d bytes in %d blocks, and Size returns %d", st.Size, st.Blocks, f.Size())
	}
}
