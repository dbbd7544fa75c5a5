//go:build kernel

package markeddir

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/storetest"
)

// mountDisk returns the mount point of a new file system of 4 MiB.
func mountDisk(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	must(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size=4m"))
	t.Cleanup(func() { unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

func checkEmpty(t *testing.T, dir string) {
	t.Helper()
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("%s has the entries %v (%v), want none", dir, entries, err)
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(b []byte) (int, error) { return f(b) }

func TestUnmountDuringPut(t *testing.T) {
	mountPoint := mountDisk(t)
	dir := markAndOpen(t, mountPoint)

	unmount := readerFunc(func([]byte) (int, error) {
		must(t, unix.Unmount(mountPoint, unix.MNT_DETACH))
		return 0, io.EOF
	})
	source := io.MultiReader(bytes.NewReader(storetest.Data(100)), unmount, bytes.NewReader(storetest.Data(100)))
	must(t, dir.Put(t.Context(), storetest.Pack, source, 0))

	checkAllFail(t, dir, clusterbackup.ErrUnmarked)
	checkEmpty(t, mountPoint)
}

func TestIdleDiskCanBeUnmounted(t *testing.T) {
	mountPoint := mountDisk(t)
	dir := markAndOpen(t, filepath.Join(mountPoint, "skein"))
	storetest.Put(t, dir, storetest.Record, storetest.Data(10))
	storetest.Check(t, dir, storetest.Record, storetest.Data(10))
	storetest.CheckList(t, dir, map[string]int64{storetest.Record: 10})

	must(t, unix.Unmount(mountPoint, 0))
	checkAllFail(t, dir, clusterbackup.ErrUnmarked)
	checkEmpty(t, mountPoint)
}

func TestFullDisk(t *testing.T) {
	dir := markAndOpen(t, mountDisk(t))
	const (
		percent80 = 4 << 20 * 80 / 100
		percent10 = 4 << 20 * 10 / 100
	)
	put := func(size int) error {
		return dir.Put(t.Context(), storetest.Pack, bytes.NewReader(storetest.Data(size)), 0)
	}

	dir.Limited = true
	storetest.Put(t, dir, storetest.Record, storetest.Data(percent80))
	if err := put(percent10); !errors.Is(err, ErrLimit) || !errors.Is(err, clusterbackup.ErrFull) {
		t.Errorf("Put() up to 90%% of a disk with data = %v, want ErrLimit", err)
	}

	dir.Limited = false
	if err := put(3 * percent10); !errors.Is(err, clusterbackup.ErrFull) {
		t.Errorf("Put() up to 110%% = %v, want ErrFull", err)
	}
	storetest.CheckList(t, dir, map[string]int64{storetest.Record: percent80})
	storetest.Check(t, dir, storetest.Record, storetest.Data(percent80))
	must(t, put(percent10))
}

func TestFilesBelongToTheOwnerOfTheDirectory(t *testing.T) {
	path := t.TempDir()
	must(t, os.Chown(path, 1000, 1001))
	dir := markAndOpen(t, path)
	storetest.Put(t, dir, storetest.Pack, nil)

	for _, name := range append(clusterbackup.EmptiedDirs(storetest.Pack), storetest.Pack, clusterbackup.MarkFile) {
		var st unix.Stat_t
		must(t, unix.Lstat(filepath.Join(dir.Path, name), &st))
		if st.Uid != 1000 || st.Gid != 1001 {
			t.Errorf("%s belongs to %d:%d, want 1000:1001", name, st.Uid, st.Gid)
		}
	}
}
