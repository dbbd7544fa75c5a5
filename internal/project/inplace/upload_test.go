package inplace

import (
	"archive/tar"
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

func TestUploadDoesNotDependOnTheUmask(t *testing.T) {
	var archives [][]byte
	for _, groupWrite := range []fs.FileMode{0, 0o020} {
		dir := t.TempDir()
		errs := []error{os.Mkdir(dir+"/empty", 0o755|groupWrite)}
		for name, mode := range map[string]fs.FileMode{"conf": 0o644 | groupWrite, "hook": 0o755 | groupWrite, "key": 0o600} {
			errs = append(errs, os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600), os.Chmod(filepath.Join(dir, name), mode))
		}
		archive, _, err := ReadUpload(dir, "")
		if err := errors.Join(append(errs, err)...); err != nil {
			t.Fatal(err)
		}
		archives = append(archives, archive)
	}
	if !bytes.Equal(archives[0], archives[1]) {
		t.Error("two checkouts have different archives")
	}

	got, err := ParseUpload(archives[0])
	want := []UploadedFile{
		{Path: "conf", Mode: 0o644, Data: []byte("conf")},
		{Path: "empty", Mode: fs.ModeDir | 0o755},
		{Path: "hook", Mode: 0o755, Data: []byte("hook")},
		{Path: "key", Mode: 0o600, Data: []byte("key"), UID: uint32(os.Getuid()), GID: uint32(os.Getgid())},
	}
	if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
}

func TestParseUploadRefusesOtherEntries(t *testing.T) {
	for _, header := range []tar.Header{
		{Name: "../outside", Typeflag: tar.TypeReg},
		{Name: "/absolute", Typeflag: tar.TypeDir},
		{Name: "link", Typeflag: tar.TypeSymlink, Linkname: "/"},
		{Name: "device", Typeflag: tar.TypeBlock},
	} {
		var archive bytes.Buffer
		w := tar.NewWriter(&archive)
		if err := errors.Join(w.WriteHeader(&header), w.Close()); err != nil {
			t.Fatal(err)
		}
		if files, err := ParseUpload(archive.Bytes()); err == nil {
			t.Errorf("%s was read as %v", header.Name, files)
		}
	}
}
