package volumesource

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skein-dev/skein/cli/internal/volumearchive"
)

// changes lists what a program may do to a directory with the files a and z while a is being read,
// or after it was read. The times of the files are in the past.
var changes = map[string]func(dir string) error{
	"write":        func(dir string) error { return os.WriteFile(dir+"/a", []byte("2"), 0o644) },
	"truncate":     func(dir string) error { return os.Truncate(dir+"/z", 1) },
	"create":       func(dir string) error { return os.WriteFile(dir+"/b", nil, 0o644) },
	"remove read":  func(dir string) error { return os.Remove(dir + "/a") },
	"remove later": func(dir string) error { return os.Remove(dir + "/zz") },
	"rename":       func(dir string) error { return os.Rename(dir+"/a", dir+"/b") },
}

// changingDir returns a directory, and options that apply a change to it in the middle of a read.
func changingDir(t *testing.T, change func(dir string) error) (string, Options) {
	t.Helper()
	dir := t.TempDir()
	files := map[string]string{"a": "1", "z": strings.Repeat("x", 16<<20), "zz": "1"} // z exceeds the buffers of ssh
	writeFiles(t, dir, files)
	for _, name := range []string{"a", "z", "zz", "."} {
		os.Chtimes(filepath.Join(dir, name), time.Time{}, time.Unix(1e9, 0))
	}
	once := sync.OnceValue(func() error { return change(dir) })
	return dir, Options{Progress: func(done, _ int64) {
		if done > 100<<10 {
			if err := once(); err != nil {
				t.Error(err)
			}
		}
	}}
}

func TestChangingDirectoryIsRejected(t *testing.T) {
	t.Parallel()
	for name, change := range changes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, opt := changingDir(t, change)
			read(t, dir, opt).wantError(t, "changed while it was being read")
		})
	}
}

func TestIdleDatabaseIsRejectedBeforeTheTransfer(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFiles(t, dir, map[string]string{"PG_VERSION": "18", "postmaster.pid": "7"})
	read(t, dir, Options{Progress: func(int64, int64) { t.Error("a file was read") }}).wantError(t, "PostgreSQL is running")
}

func TestParseRejectsMismatchedOptions(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	read(t, dir, Options{Sudo: true}).wantError(t, "requires an ssh:// source")
	read(t, dir, Options{Strip: new(1)}).wantError(t, "requires a tar archive")
	read(t, "-", Options{Strip: new(-1)}).wantError(t, "negative")
	read(t, "host:/srv", Options{}).wantError(t, "use ssh://")
}

func TestHolesAreNotRead(t *testing.T) {
	t.Parallel()
	const size = 8 << 40 // far more than a test could read before it times out
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}

	dir := t.TempDir()
	dense := strings.Repeat("x", 2<<20)
	writeFiles(t, dir, map[string]string{"dense": dense, "disk.img": "start", "empty.img": "", "last": "1"})
	image, err := os.OpenFile(dir+"/disk.img", os.O_WRONLY, 0)
	check(err)
	_, err = image.WriteAt([]byte("middle"), size/2)
	check(err, image.Truncate(size), image.Close(), os.Link(dir+"/disk.img", dir+"/hardlink"), os.Truncate(dir+"/empty.img", size))

	var packed bytes.Buffer
	w, err := volumearchive.NewWriter(&packed, volumearchive.About{})
	check(err)
	var done, total int64
	progress := func(copied, all int64) {
		done = copied
		total = all
	}
	check(CopyDir(t.Context(), w, dir, progress), w.Close())
	if done != total {
		t.Errorf("the progress ends at %d of %d bytes", done, total)
	}

	restored := imported{archive: packed.Bytes()}.unpack(t)
	for _, want := range []struct {
		name, text   string
		offset, size int64
	}{{"hardlink", "start", 0, size}, {"disk.img", "middle", size / 2, size}, {"empty.img", "\x00", 0, size}, {"dense", dense, 0, 2 << 20}, {"last", "1", 0, 1}} {
		f, err := os.Open(filepath.Join(restored, want.name))
		check(err)
		got := make([]byte, len(want.text))
		_, readErr := f.ReadAt(got, want.offset)
		end, seekErr := f.Seek(0, io.SeekEnd)
		check(readErr, seekErr, f.Close())

		if string(got) != want.text || end != want.size {
			t.Errorf("%s has %d bytes, and %.20q at %d", want.name, end, got, want.offset)
		}
	}
}
