package transfer

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/backup/tarcopy"
)

// tree lists the names, modes, link targets and contents of the files under dir.
func tree(t *testing.T, dir string) []string {
	t.Helper()
	var out []string
	err := filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		line := strings.TrimPrefix(name, dir) + " " + info.Mode().String()
		switch {
		case info.Mode().IsRegular():
			text, err := os.ReadFile(name)
			if err != nil {
				return err
			}
			line += " " + info.ModTime().String() + " " + string(text)
		case info.Mode()&fs.ModeSymlink != 0:
			to, err := os.Readlink(name)
			if err != nil {
				return err
			}
			line += " " + to
		}
		out = append(out, line)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestRoundTrip(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	from := filepath.Join(dir, "from")
	for path, text := range map[string]string{"a": "one", "sub/b": strings.Repeat("\x00\xff\n", 1000), "sub/deep/er/c": ""} {
		name := filepath.Join(from, path)
		if err := os.MkdirAll(filepath.Dir(name), 0o750); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o604); err != nil {
			t.Fatal(err)
		}
	}
	for name, to := range map[string]string{"dangling": "/no/such", "up": "../../..", "sub/near": "b"} {
		if err := os.Symlink(to, filepath.Join(from, name)); err != nil {
			t.Fatal(err)
		}
	}
	var b bytes.Buffer
	c := &copier{}
	if err := c.pack(&b, from); err != nil || c.entries != 10 {
		t.Fatalf("packed %d entries, %v, want 10", c.entries, err)
	}
	archive := b.Bytes()
	to := filepath.Join(dir, "to")
	if err := (&copier{}).unpack(bytes.NewReader(archive), to, false); err != nil {
		t.Fatal(err)
	}
	if want, got := tree(t, from), tree(t, to); !slices.Equal(want, got) {
		t.Errorf("want\n%q\ngot\n%q", want, got)
	}
	// Extract again. The destination is now a directory, so the copy goes inside it.
	if err := (&copier{}).unpack(bytes.NewReader(archive), to, false); err != nil {
		t.Fatal(err)
	}
	if want, got := tree(t, from), tree(t, filepath.Join(to, "from")); !slices.Equal(want, got) {
		t.Errorf("into a directory: want\n%q\ngot\n%q", want, got)
	}
	for _, cut := range []int{1, 512, len(archive) / 2} {
		if err := (&copier{}).unpack(bytes.NewReader(archive[:cut+1]), filepath.Join(dir, "cut"), false); err == nil {
			t.Errorf("an archive truncated at %d was accepted", cut+1)
		}
	}
}

// Extracting an archive must never change anything outside the destination directory.
func FuzzUnpack(f *testing.F) {
	seed := func(headers ...tar.Header) {
		var b bytes.Buffer
		w := tar.NewWriter(&b)
		for _, h := range headers {
			_ = w.WriteHeader(&h)
		}
		_ = w.Close()
		f.Add(b.Bytes())
	}
	seed(tar.Header{Name: "../canary", Typeflag: tar.TypeReg, Mode: 0o644})
	seed(tar.Header{Name: "a", Typeflag: tar.TypeSymlink, Linkname: ".."}, tar.Header{Name: "a/canary", Typeflag: tar.TypeReg, Mode: 0o644})
	seed(tar.Header{Name: "a", Typeflag: tar.TypeLink, Linkname: "../canary"}, tar.Header{Name: "a", Typeflag: tar.TypeReg, Mode: 0o644})
	seed(tar.Header{Name: ".", Typeflag: tar.TypeDir, Mode: 0}, tar.Header{Name: "..", Typeflag: tar.TypeDir, Mode: 0})
	f.Fuzz(func(t *testing.T, archive []byte) {
		dir := t.TempDir()
		canary, box := filepath.Join(dir, "canary"), filepath.Join(dir, "box")
		if err := os.WriteFile(canary, []byte("alive"), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Mkdir(box, 0o700); err != nil {
			t.Fatal(err)
		}
		_ = (&copier{}).unpack(bytes.NewReader(archive), box, true) // may fail
		text, err := os.ReadFile(canary)
		entries, _ := os.ReadDir(dir)
		info, _ := os.Stat(dir)
		if err != nil || string(text) != "alive" || len(entries) != 2 || info.Mode().Perm() != 0o755 {
			t.Fatalf("files outside the destination changed: canary %q (error %v), entries %v, directory mode %s", text, err, entries, info.Mode())
		}
	})
}

func TestLimits(t *testing.T) {
	t.Parallel()
	c := &copier{entries: tarcopy.MaxEntries}
	if err := c.count(1); err == nil {
		t.Error("the file limit is not enforced")
	}
	c = &copier{bytes: maxBytes - 1}
	if err := c.count(2); err == nil {
		t.Error("the byte limit is not enforced")
	}
	if err := (&copier{}).count(-1); err == nil {
		t.Error("a negative size was accepted")
	}
	for range 3 * maxNotices {
		c.notice("x")
	}
	if len(c.notices) != maxNotices+1 || !strings.Contains(c.notices[maxNotices], "40 more") {
		t.Errorf("got %d notices ending with %q, want maxNotices and a summary of 40 more", len(c.notices), c.notices[len(c.notices)-1])
	}
}

// Sparse files stay sparse, and hard links are recorded in the archive.
func TestSparseFilesAndHardLinks(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	from, to := filepath.Join(dir, "from"), filepath.Join(dir, "to")
	if err := os.Mkdir(from, 0o750); err != nil {
		t.Fatal(err)
	}
	f, err := os.Create(filepath.Join(from, "a"))
	if err != nil {
		t.Fatal(err)
	}
	const size = 32<<20 + 5
	_, err = f.WriteAt([]byte("word"), 16<<20)
	if err = errors.Join(err, f.Truncate(size), f.Close(), os.Link(filepath.Join(from, "a"), filepath.Join(from, "b"))); err != nil {
		t.Fatal(err)
	}
	var packed bytes.Buffer
	if err := (&copier{}).pack(&packed, from); err != nil {
		t.Fatal(err)
	}
	links := map[string]string{}
	for in := tar.NewReader(bytes.NewReader(packed.Bytes())); ; {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		links[h.Name] = h.PAXRecords[tarcopy.RecordLink]
	}
	if links["from/a"] != "" || links["from/b"] != "from/a" {
		t.Errorf("link records = %q, want from/b to link to from/a", links)
	}
	if err := (&copier{}).unpack(&packed, to, false); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(to, "a"))
	if err != nil || len(text) != size || string(text[16<<20:16<<20+4]) != "word" || len(bytes.Trim(text, "\x00")) != 4 {
		t.Errorf("extracted %d bytes (error %v), want the original content", len(text), err)
	}
	var st unix.Stat_t
	if err := unix.Stat(filepath.Join(to, "a"), &st); err != nil || st.Blocks*512 > 1<<20 {
		t.Errorf("the sparse file uses %d bytes on disk (error %v), want at most 1 MiB", st.Blocks*512, err)
	}
}

func TestPackPseudoFiles(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"/proc/version", "/sys/kernel/mm/transparent_hugepage/enabled"} {
		want, err := os.ReadFile(name)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		var packed bytes.Buffer
		c := &copier{}
		if err := c.pack(&packed, name); err != nil {
			t.Fatal(err)
		}
		in := tar.NewReader(&packed)
		_, err = in.Next()
		got, err2 := io.ReadAll(in)
		if err := errors.Join(err, err2); err != nil || len(got) == 0 || !bytes.Equal(got, want) || len(c.notices) > 0 {
			t.Errorf("%s: packed %q, want %q (%v, %q)", name, got, want, err, c.notices)
		}
	}
}

func TestTruncatedArchiveLeavesNoPartialFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	from, to := filepath.Join(dir, "from"), filepath.Join(dir, "to")
	if err := os.WriteFile(from, bytes.Repeat([]byte("text"), 50_000), 0o600); err != nil {
		t.Fatal(err)
	}
	var packed bytes.Buffer
	if err := (&copier{}).pack(&packed, from); err != nil {
		t.Fatal(err)
	}
	for _, end := range []int{2000, 100_000, 180_000} {
		if err := (&copier{}).unpack(bytes.NewReader(packed.Bytes()[:end]), to, false); err == nil {
			t.Errorf("an archive truncated after %d bytes was accepted", end)
		}
	}
	if names := tree(t, dir); len(names) != 2 { // the directory and the source file
		t.Errorf("left behind: %q", names)
	}
}

func TestErrorNamesDestination(t *testing.T) {
	t.Parallel()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	if err := errors.Join(w.WriteHeader(&tar.Header{Name: "a", Typeflag: tar.TypeReg, Mode: 0o600}), w.Close()); err != nil {
		t.Fatal(err)
	}
	occupied := t.TempDir()
	if err := os.MkdirAll(filepath.Join(occupied, "a", "sub"), 0o700); err != nil {
		t.Fatal(err)
	}

	// The first temporary file of a copy has this name, so it cannot be created.
	blocked := t.TempDir()
	if err := os.Mkdir(filepath.Join(blocked, fmt.Sprintf(".skein-cp-%d-1", os.Getpid())), 0o700); err != nil {
		t.Fatal(err)
	}

	for _, dir := range []string{occupied, blocked} {
		err := new(copier).unpack(bytes.NewReader(b.Bytes()), dir, false)
		if err == nil || !strings.HasPrefix(err.Error(), "write "+dir+"/a: ") || strings.Contains(err.Error(), ".skein-cp") {
			t.Errorf("unpack into %s returned %v, want an error about the file a", dir, err)
		}
	}
}
