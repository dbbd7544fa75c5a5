//go:build kernel

package blockdev

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/disk/disktest"
)

const (
	gib = 1 << 30
	tib = 1 << 40

	allocationUnit = 64 << 10 // of a thin copy
)

// A thinVolume is a mounted file system on a sparse image.
type thinVolume struct {
	t     *testing.T
	image string
	loop  Loop
	dir   Mount
}

// newThinVolume mounts a new file system in the directory top.
func newThinVolume(t *testing.T, top string, size int64) *thinVolume {
	t.Helper()
	return newVolumeWithLayout(t, top, size, func(loop Loop) error { return loop.FormatThin(t.Context()) })
}

func newVolumeWithLayout(t *testing.T, top string, size int64, format func(Loop) error) *thinVolume {
	t.Helper()
	images := t.TempDir()
	v := &thinVolume{t: t, image: filepath.Join(images, "image"), dir: Mount(filepath.Join(top, filepath.Base(images)))}
	v.loop = attachImage(t, v.image, size)

	check(t, os.MkdirAll(top, 0o700))
	check(t, format(v.loop))
	check(t, v.loop.MountThin(t.Context(), string(v.dir)))
	t.Cleanup(func() { check(t, Unmount(string(v.dir))) })
	return v
}

func (v *thinVolume) path(name string) string { return filepath.Join(string(v.dir), name) }

// footprint returns the space that a thin copy with the image's data would allocate.
func (v *thinVolume) footprint() (total int64) {
	v.t.Helper()
	file, err := os.Open(v.image)
	check(v.t, err)
	defer file.Close()

	for off := int64(0); ; total += allocationUnit {
		data, err := file.Seek(off, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return total
		}
		check(v.t, err)
		off = data/allocationUnit*allocationUnit + allocationUnit
	}
}

// journalSize returns the size of the journal, which is inode 8.
func (v *thinVolume) journalSize() int64 {
	v.t.Helper()
	out, err := runDebugfs(v.t.Context(), v.image, "stat <8>")
	check(v.t, err)
	_, rest, _ := strings.Cut(out, "Size: ")
	text, _, _ := strings.Cut(rest, "\n")
	size, err := strconv.ParseInt(text, 10, 64)
	check(v.t, err)
	return size
}

func TestThinFileSystemIsSmall(t *testing.T) {
	for name, size := range map[string]int64{"16 MiB": 16 * mib, "8 GiB": 8 * gib, "250 GiB": 250 * gib, "2 TiB": 2 * tib, "4 TiB": 4 * tib} {
		t.Run(name, func(t *testing.T) {
			isolateMounts(t)
			start := time.Now()
			v := newThinVolume(t, t.TempDir(), size)
			took := time.Since(start)

			for i := range 100 {
				dir := v.path(filepath.Join("data", strconv.Itoa(i)))
				check(t, os.MkdirAll(dir, 0o700))
				check(t, os.WriteFile(filepath.Join(dir, "file"), []byte("order"), 0o600))
			}
			check(t, v.dir.Sync())

			footprint := v.footprint()
			journal := v.journalSize()
			used, usable, files, err := v.dir.Usage()
			check(t, err)
			t.Logf("created in %v; %d KiB allocated, %d KiB used, a journal of %d MiB", took, footprint>>10, used>>10, journal/mib)

			if footprint+journal > 80e6 {
				t.Errorf("the image has %d bytes, and its journal will add %d", footprint, journal)
			}
			if files != 201 {
				t.Errorf("100 files and 101 directories count as %d files", files)
			}
			if used > 2*mib {
				t.Errorf("100 small files count as %d bytes", used)
			}
			if size > gib && usable < size/100*95 {
				t.Errorf("%d of %d bytes are usable", usable, size)
			}

			var st unix.Statfs_t
			check(t, unix.Statfs(string(v.dir), &st))
			if hostInodes := uint64(size / 16384); st.Files < hostInodes {
				t.Errorf("got %d inodes, and a disk of that size has %d", st.Files, hostInodes)
			}

			device, err := v.dir.device()
			check(t, err)
			options, err := os.ReadFile("/proc/fs/ext4/" + device + "/options")
			check(t, err)
			for option := range strings.FieldsSeq(string(options)) {
				if strings.HasPrefix(option, "init_itable") || option == "prefetch_block_bitmaps" {
					t.Errorf("the option %s starts work in the background", option)
				}
			}
		})
	}
}

func TestUnknownMountOptionIsDropped(t *testing.T) {
	isolateMounts(t)
	v := newThinVolume(t, t.TempDir(), 16*mib)
	check(t, Unmount(string(v.dir)))
	check(t, v.loop.mount(t.Context(), string(v.dir), "unknown", mountOptions))
}

func TestThinFileSystemGrowsAndIsRead(t *testing.T) {
	for name, tt := range map[string]struct {
		from, to int64
		layout   int64 // the size whose layout is used; a resize of terabytes would take long
	}{
		"small":        {from: 64 * mib, to: 100 * gib, layout: 64 * mib},
		"large groups": {from: 33 * gib, to: 70 * gib, layout: 33 * gib},
		"two backups":  {from: 33 * gib, to: 70 * gib, layout: 4 * tib},
	} {
		t.Run(name, func(t *testing.T) {
			isolateMounts(t)
			v := newVolumeWithLayout(t, t.TempDir(), tt.from, func(loop Loop) error {
				return loop.format(t.Context(), thinLayout(tt.layout, zeroJournal)...)
			})
			check(t, os.WriteFile(v.path("file"), []byte("order"), 0o600))
			if refused := v.loop.checkGrowsMounted() != nil; refused != (tt.layout > maxFullBackups) {
				t.Errorf("growth of the mounted file system is refused: %t", refused)
			}
			check(t, Unmount(string(v.dir)))
			check(t, v.loop.Close())

			start := time.Now()
			v.loop = attachImage(t, v.image, tt.to)
			check(t, v.loop.Grow(t.Context()))
			footprint := v.footprint()
			t.Logf("grown in %v; %d KiB allocated", time.Since(start), footprint>>10)
			if footprint > 64*mib {
				t.Errorf("the image has %d bytes after the resize", footprint)
			}
			check(t, v.loop.run(t.Context(), 0, "e2fsck", "-f", "-n"))

			check(t, v.loop.MountThin(t.Context(), string(v.dir)))
			if got, err := v.dir.Size(v.image); got != tt.to || err != nil {
				t.Errorf("Size() = %d, %v; want %d", got, err, tt.to)
			}
			check(t, Unmount(string(v.dir)))

			root, err := v.loop.MountReadOnly()
			check(t, err)
			defer root.Close()
			fd, err := unix.Openat(int(root.Fd()), "file", unix.O_RDONLY|unix.O_CLOEXEC, 0)
			check(t, err)
			file := os.NewFile(uintptr(fd), "file")
			defer file.Close()
			if got, err := io.ReadAll(file); string(got) != "order" {
				t.Errorf("got %q, %v for the file that was written before the resize", got, err)
			}
		})
	}
}

func TestMountedThinFileSystemGrows(t *testing.T) {
	if has, _ := unix.PrctlRetInt(unix.PR_CAPBSET_READ, unix.CAP_SYS_RESOURCE, 0, 0, 0); has != 1 {
		t.Skip("growing a mounted file system needs CAP_SYS_RESOURCE")
	}

	for name, tt := range map[string]struct{ from, to int64 }{
		"small":        {from: 64 * mib, to: 8 * gib},
		"large groups": {from: 33 * gib, to: 70 * gib},
	} {
		t.Run(name, func(t *testing.T) {
			isolateMounts(t)
			v := newThinVolume(t, t.TempDir(), tt.from)
			check(t, os.WriteFile(v.path("file"), []byte("order"), 0o600))

			check(t, os.Truncate(v.image, tt.to))
			check(t, v.dir.Grow(v.image))
			check(t, v.dir.Sync())

			if got, err := v.dir.Size(v.image); got != tt.to || err != nil {
				t.Errorf("Size() = %d, %v; want %d", got, err, tt.to)
			}
			if _, usable, _, err := v.dir.Usage(); usable < tt.to/100*90 || err != nil {
				t.Errorf("%d of %d bytes are usable (%v)", usable, tt.to, err)
			}
			// The kernel zeroes the new inode tables, which are 3% of the added size.
			if footprint := v.footprint(); footprint > 64*mib {
				t.Errorf("the image has %d bytes after the resize", footprint)
			}

			check(t, Unmount(string(v.dir)))
			check(t, v.loop.awaitUnmounted())
			check(t, v.loop.run(t.Context(), 0, "e2fsck", "-f", "-n"))
			check(t, v.loop.MountThin(t.Context(), string(v.dir)))
			if got, err := os.ReadFile(v.path("file")); string(got) != "order" {
				t.Errorf("got %q, %v for the file that was written before the resize", got, err)
			}
		})
	}
}

func TestTrimFreesDeletedData(t *testing.T) {
	isolateMounts(t)
	v := newThinVolume(t, t.TempDir(), tib)
	content := bytes.Repeat([]byte("order"), 4*mib)
	for _, name := range []string{"kept", "deleted"} {
		check(t, os.WriteFile(v.path(name), content, 0o600))
	}
	check(t, v.dir.Sync())
	check(t, os.Remove(v.path("deleted")))
	check(t, v.dir.Sync())
	before := v.footprint()

	groups, err := GroupsWithData(v.image)
	check(t, err)
	if len(groups) > 100 {
		t.Errorf("%d of 8192 groups have data", len(groups))
	}

	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := v.dir.Trim(canceled, groups, allocationUnit); !errors.Is(err, context.Canceled) {
		t.Errorf("a canceled trim returned %v", err)
	}

	beyond := Range{Start: tib, End: 2 * tib}
	check(t, v.dir.Trim(t.Context(), append(groups, beyond), allocationUnit))
	if freed := before - v.footprint(); freed < int64(len(content))-mib {
		t.Errorf("the trim freed %d of %d bytes", freed, len(content))
	}

	check(t, disktest.Unmount(string(v.dir)))
	if err := v.dir.Trim(t.Context(), groups, allocationUnit); !errors.Is(err, errNotMounted) {
		t.Errorf("a trim of the bare mount point returned %v", err)
	}

	check(t, v.loop.MountThin(t.Context(), string(v.dir)))
	if got, err := os.ReadFile(v.path("kept")); !bytes.Equal(got, content) {
		t.Errorf("the other file has changed (%v)", err)
	}
}
