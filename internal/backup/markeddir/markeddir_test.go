package markeddir

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/storetest"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func markAndOpen(t *testing.T, path string) Dir {
	t.Helper()
	must(t, Mark(t.Context(), path, false))
	dir, err := Open(path)
	must(t, err)
	return dir
}

// checkAllFail checks that every operation on a file fails with want, and not like one on a missing file.
func checkAllFail(t *testing.T, dir Dir, want error) {
	t.Helper()
	_, openErr := dir.Open(t.Context(), storetest.Record)
	_, listErr := dir.List(t.Context())
	for op, err := range map[string]error{
		"Open": openErr, "List": listErr,
		"Put":    dir.Put(t.Context(), storetest.Pack, bytes.NewReader(nil), 0),
		"Remove": dir.Remove(t.Context(), storetest.Record),
	} {
		if !errors.Is(err, want) || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s() = %v, want %v", op, err, want)
		}
	}
}

func TestStore(t *testing.T) {
	t.Parallel()
	storetest.Run(t, func(t *testing.T) clusterbackup.Store { return markAndOpen(t, t.TempDir()) })
}

func TestExchangedDisk(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "usb")
	first := markAndOpen(t, path)

	must(t, os.Rename(path, path+"-away"))
	checkAllFail(t, first, clusterbackup.ErrUnmarked)

	second := markAndOpen(t, path)
	storetest.Put(t, second, storetest.Record, []byte("second"))
	checkAllFail(t, first, clusterbackup.ErrOtherDisk)
	storetest.CheckList(t, second, map[string]int64{storetest.Record: 6})
}

func TestOnlyTheFilesOfBackupsAreAccessible(t *testing.T) {
	t.Parallel()
	path := t.TempDir()
	dir := markAndOpen(t, path)
	backup := filepath.Dir(storetest.Record)
	must(t, os.Mkdir(filepath.Join(path, "photos"), 0o700))
	must(t, os.Mkdir(filepath.Join(path, backup), 0o700))
	must(t, os.WriteFile(filepath.Join(path, "photos/cat"), []byte("cat"), 0o600))
	must(t, os.Symlink("photos", filepath.Join(path, "schedule-state")))
	must(t, os.Symlink("../photos/cat", filepath.Join(path, storetest.Record)))

	for _, name := range []string{"photos/cat", backup + "/../photos/cat", "../x", "schedule-state/cat", clusterbackup.MarkFile} {
		_, openErr := dir.Open(t.Context(), name)
		putErr := dir.Put(t.Context(), name, bytes.NewReader(nil), 0)
		if removeErr := dir.Remove(t.Context(), name); openErr == nil || putErr == nil || removeErr == nil {
			t.Errorf("%s: Open() = %v, Put() = %v, Remove() = %v, want errors", name, openErr, putErr, removeErr)
		}
	}
	if _, err := dir.Open(t.Context(), storetest.Record); err == nil {
		t.Error("Open() has followed a link")
	}
	storetest.Put(t, dir, storetest.Record, []byte("record"))

	if data, err := os.ReadFile(filepath.Join(path, "photos/cat")); string(data) != "cat" {
		t.Errorf("the user's file has the content %q (%v)", data, err)
	}
}
