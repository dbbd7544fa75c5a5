package clusterbackup

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

func TestMark(t *testing.T) {
	t.Parallel()
	dir := Dir(filepath.Join(t.TempDir(), "usb", "skein"))

	if err := Mark(t.Context(), dir, true); !errors.Is(err, ErrEmptied) {
		t.Fatalf("Mark() where backups are expected = %v, want ErrEmptied", err)
	}
	if _, err := os.Stat(filepath.Dir(string(dir))); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the refused Mark() has created a directory (%v)", err)
	}

	// Earlier releases wrote no mark.
	if err := dir.Put(t.Context(), "2026-12-20T030000Z-5f3a9c/"+recordFile, strings.NewReader("{}"), 2); err != nil {
		t.Fatal(err)
	}
	var ids []string
	for range 2 {
		if err := Mark(t.Context(), dir, true); err != nil {
			t.Fatal(err)
		}
		id, err := MarkID(t.Context(), dir)
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, id)
	}
	if ids[0] != ids[1] {
		t.Errorf("the second Mark() has changed the ID: %q", ids)
	}
}

func FuzzIsStoreName(f *testing.F) {
	const id = "2026-12-20T030000Z-5f3a9c"
	for _, name := range []string{id + "/backup.json", id + "/..", id + "/../x", "packs/0123456789abcdef/set", "packs/../x", "/etc/passwd", MarkFile} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		if !IsStoreName(name) {
			return
		}
		top, _, inDir := strings.Cut(name, "/")
		if !inDir || !IsBackupEntry(top) || path.Clean(name) != name {
			t.Errorf("IsStoreName(%q) = true", name)
		}
		if !strings.HasPrefix(path.Base(name), ".") && !IsStoreName(TempName(name)) {
			t.Errorf("%s cannot be removed", TempName(name))
		}
	})
}
