//go:build kernel

package ext4

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk/disktest"
	"github.com/skein-dev/skein/runtime/volume/mirror/blockdev"
)

func check(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// A testVolume is a mounted file system with the format of a mirrored volume.
type testVolume struct {
	t          *testing.T
	image, dir string
}

func newVolume(t *testing.T, size int64) testVolume {
	base := t.TempDir()
	v := testVolume{t: t, image: filepath.Join(base, "image"), dir: filepath.Join(base, "mount")}
	check(t, os.WriteFile(v.image, nil, 0o600), os.Truncate(v.image, size))

	loop, err := blockdev.Attach(v.image)
	check(t, err)
	defer loop.Close()
	check(t, loop.FormatThin(t.Context()))
	check(t, loop.MountThin(t.Context(), v.dir))
	t.Cleanup(func() { check(t, disktest.Unmount(v.dir)) })
	return v
}

// finish writes the journal back, and returns the device.
func (v testVolume) finish() *os.File {
	check(v.t, disktest.RemountReadOnly(v.dir))
	return v.device()
}

func (v testVolume) device() *os.File {
	device, err := os.Open(v.image)
	check(v.t, err)
	v.t.Cleanup(func() { device.Close() })
	return device
}

func (v testVolume) stat(name string) (st unix.Stat_t) {
	check(v.t, unix.Lstat(filepath.Join(v.dir, name), &st))
	return st
}

// scan returns the result for each number.
func scan(device io.ReaderAt, numbers ...uint64) ([]*File, error) {
	fs, err := Open(device)
	if err != nil {
		return nil, err
	}

	files := make([]*File, len(numbers))
	err = fs.Scan(numbers, func(i int, f *File) error {
		if f != nil {
			files[i] = new(*f)
			files[i].Extents = slices.Clone(f.Extents)
		}
		return nil
	})
	return files, err
}

// contentOf reads a file from the device.
func contentOf(t *testing.T, device io.ReaderAt, f *File) []byte {
	content := make([]byte, f.Size)
	for _, e := range f.Extents {
		if !e.Unwritten && e.Logical < uint64(f.Size) {
			check(t, readFull(device, content[e.Logical:min(e.Logical+e.Length, uint64(f.Size))], int64(e.Physical)))
		}
	}
	return content
}

func TestOrdinaryFilesMatchTheKernel(t *testing.T) {
	t.Parallel()
	setTime := func(seconds int64) func(*os.File) error {
		at := unix.Timespec{Sec: seconds, Nsec: 999_999_999}
		return func(f *os.File) error { return unix.UtimesNano(f.Name(), []unix.Timespec{at, at}) }
	}
	setAttributes := func(size int, names ...string) func(*os.File) error {
		return func(f *os.File) (err error) {
			for _, name := range names {
				err = errors.Join(err, unix.Setxattr(f.Name(), name, make([]byte, size), 0))
			}
			return err
		}
	}
	addExtents := func(n int64) func(*os.File) error {
		return func(f *os.File) error {
			for i := range n {
				if _, err := f.WriteAt([]byte("x"), (i+1)<<16); err != nil {
					return err
				}
			}
			return nil
		}
	}
	tests := map[string]struct {
		change   func(*os.File) error
		ordinary bool
	}{
		"empty":            {func(f *os.File) error { return f.Truncate(0) }, true},
		"high IDs":         {func(f *os.File) error { return f.Chown(70_000, 4_000_000) }, true},
		"setuid":           {func(f *os.File) error { return unix.Chmod(f.Name(), 0o6751) }, true},
		"linked":           {func(f *os.File) error { return os.Link(f.Name(), f.Name()+" again") }, true},
		"before 1970":      {setTime(-1e9), true},
		"after 2038":       {setTime(3e9), true},
		"after 2300":       {setTime(12e9), true},
		"unwritten":        {func(f *os.File) error { return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_ZERO_RANGE, 0, 1<<16) }, true},
		"four extents":     {addExtents(3), true},
		"five extents":     {addExtents(4), false},
		"label":            {setAttributes(8, "security.selinux"), true},
		"label and more":   {setAttributes(4, "security.selinux", "user.a"), false},
		"like a label":     {setAttributes(8, "user.selinux"), false},
		"small attribute":  {setAttributes(8, "user.a"), false},
		"attribute block":  {setAttributes(1000, "user.a"), false},
		"directory":        {func(f *os.File) error { return errors.Join(os.Remove(f.Name()), os.Mkdir(f.Name(), 0o700)) }, false},
		"symbolic link":    {func(f *os.File) error { return errors.Join(os.Remove(f.Name()), os.Symlink("a", f.Name())) }, false},
		"larger than 4GiB": {func(f *os.File) error { return f.Truncate(5 << 30) }, true},
	}

	v := newVolume(t, 32<<20)
	for name, tt := range tests {
		f, err := os.Create(filepath.Join(v.dir, name))
		check(t, err)
		_, err = f.WriteString(name)
		check(t, err, f.Sync(), tt.change(f), f.Close())
	}
	device := v.finish()

	for name, tt := range tests {
		st := v.stat(name)
		files, err := scan(device, st.Ino, st.Ino)
		check(t, err)
		f := files[1]
		if (f != nil) != tt.ordinary {
			t.Errorf("%s: got %+v, want ordinary to be %t", name, f, tt.ordinary)
		}
		if f == nil {
			continue
		}

		got := fmt.Sprint(f.Mode, f.UID, f.GID, f.Links, f.Size, f.ModTime)
		want := fmt.Sprint(st.Mode, st.Uid, st.Gid, st.Nlink, st.Size, time.Unix(st.Mtim.Unix()))
		if got != want {
			t.Errorf("%s: got %s, want %s", name, got, want)
		}
		if f.Size < 1<<20 {
			content, err := os.ReadFile(filepath.Join(v.dir, name))
			if err != nil || !bytes.Equal(contentOf(t, device, f), content) {
				t.Errorf("%s: the extents %+v do not have its content (%v)", name, f.Extents, err)
			}
		}
	}
}

// A faultyDevice counts reads, and can change their results.
type faultyDevice struct {
	io.ReaderAt
	reads atomic.Int64
	flip  int64 // the offset of a byte that is inverted, or 0
	fail  int64 // the offset of a byte that cannot be read, or 0
}

func (d *faultyDevice) ReadAt(p []byte, off int64) (int, error) {
	d.reads.Add(1)
	includes := func(at int64) bool { return at != 0 && off <= at && at < off+int64(len(p)) }
	if includes(d.fail) {
		return 0, unix.EIO
	}

	n, err := d.ReaderAt.ReadAt(p, off)
	if includes(d.flip) {
		p[d.flip-off] ^= 0xff
	}
	return n, err
}

func TestScanReadsManyGroupsInFewRequests(t *testing.T) {
	t.Parallel()
	const dirs, filesPerDir = 30, 200
	v := newVolume(t, 20<<30) // with three blocks of group descriptors
	sizes := map[uint64]int64{}
	var numbers []uint64
	for i := range dirs * filesPerDir {
		name := fmt.Sprint(i%dirs, "/", i)
		path := filepath.Join(v.dir, name)
		check(t, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, nil, 0o600), os.Truncate(path, int64(i)))

		number := v.stat(name).Ino
		sizes[number] = int64(i)
		numbers = append(numbers, number)
	}
	device := &faultyDevice{ReaderAt: v.finish()}

	checkSizes := func() {
		files, err := scan(device, numbers...)
		check(t, err)
		for i, f := range files {
			if f == nil || f.Size != sizes[numbers[i]] {
				t.Fatalf("inode %d: got %+v, want the size %d", numbers[i], f, sizes[numbers[i]])
			}
		}
	}
	checkSizes()

	slices.Sort(numbers)
	device.reads.Store(0)
	checkSizes()
	if reads := device.reads.Load(); reads > 2*dirs {
		t.Errorf("%d inodes took %d reads", len(numbers), reads)
	}
}

func TestDamageIsLeftToTheKernel(t *testing.T) {
	t.Parallel()
	v := newVolume(t, 32<<20)
	check(t, os.WriteFile(filepath.Join(v.dir, "file"), []byte("content"), 0o600), blockdev.Mount(v.dir).Sync())
	if _, err := Open(v.device()); !errors.Is(err, ErrUnsupported) {
		t.Errorf("got %v for a journal that needs a replay, want ErrUnsupported", err)
	}

	device := v.finish()
	number := v.stat("file").Ino
	fs, err := Open(device)
	check(t, err)
	offset, err := fs.locate(number)
	check(t, err)

	for i := range int64(inodeSize) {
		if files, err := scan(&faultyDevice{ReaderAt: device, flip: offset + i}, number); err != nil || files[0] != nil {
			t.Errorf("byte %d of the inode is wrong, but got %v, %v", i, files, err)
		}
	}
	for i := range int64(descriptorSize) {
		files, err := scan(&faultyDevice{ReaderAt: device, flip: descriptorsStart + i}, number)
		if err != nil || files[0] != nil && files[0].Size != int64(len("content")) {
			t.Errorf("byte %d of the group descriptor is wrong, and got %v, %v", i, files, err)
		}
	}
	if _, err := Open(&faultyDevice{ReaderAt: device, flip: superblockStart + superInodesPerGroup}); !errors.Is(err, ErrUnsupported) {
		t.Errorf("got %v for a damaged superblock, want ErrUnsupported", err)
	}

	files, err := scan(device, 0, number, number+1, 1<<40)
	if err != nil || files[0] != nil || files[1] == nil || files[2] != nil || files[3] != nil {
		t.Errorf("got %v, %v for one file between inodes that do not exist", files, err)
	}

	for _, at := range []int64{superblockStart, descriptorsStart, offset} {
		if _, err := scan(&faultyDevice{ReaderAt: device, fail: at}, number); !errors.Is(err, unix.EIO) {
			t.Errorf("got %v if offset %d cannot be read, want EIO", err, at)
		}
	}
}
