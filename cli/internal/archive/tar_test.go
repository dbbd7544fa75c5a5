package archive

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skein-dev/skein/internal/backup/tarcopy"
)

// containerArchive returns a tar archive as a container sends it: b is a hard link to a, and c
// claims to be a hard link to an existing local file.
func containerArchive(t *testing.T) []byte {
	t.Helper()
	var out bytes.Buffer
	w := tar.NewWriter(&out)
	for _, f := range []struct{ name, link string }{{"d/a", ""}, {"d/b", "d/a"}, {"d/c", "d/mine"}} {
		h := &tar.Header{Typeflag: tar.TypeReg, Name: f.name, Size: 4, Mode: 0o644, Format: tar.FormatPAX}
		if f.link != "" {
			h.PAXRecords = map[string]string{tarcopy.RecordLink: f.link}
		}
		err := w.WriteHeader(h)
		if err == nil {
			_, err = io.WriteString(w, "text")
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

func TestSymlinkSourceIsRejected(t *testing.T) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	err := errors.Join(w.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: "app.conf", Linkname: "..data/app.conf"}), w.Close())
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for _, to := range []string{filepath.Join(dir, "mine.conf"), dir} {
		_, _, err := Unpack(bytes.NewReader(archive.Bytes()), "/app.conf", to, func(warning string) { t.Errorf("unexpected warning: %s", warning) })
		if err == nil || !strings.Contains(err.Error(), "..data/app.conf") {
			t.Errorf("to %s: got %v, want an error that names the link's target", to, err)
		}
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) > 0 {
		t.Errorf("directory contents = %v, %v, want empty", entries, err)
	}
	link := filepath.Join(dir, "link")
	if err := os.Symlink("app.conf", link); err != nil {
		t.Skip("links are not supported:", err)
	}
	if err := CheckReadable(link); err == nil || !strings.Contains(err.Error(), "app.conf") {
		t.Errorf("CheckReadable: got %v, want an error that names the link's target", err)
	}
}

func TestPackProcFile(t *testing.T) {
	const file = "/proc/version"
	want, err := os.ReadFile(file)
	if err != nil {
		t.Skip("/proc is not available:", err)
	}
	var out bytes.Buffer
	if err := (&Packer{}).Pack(&out, file); err != nil {
		t.Fatal(err)
	}
	in := tar.NewReader(&out)
	_, err = in.Next()
	got, err2 := io.ReadAll(in)
	if err := errors.Join(err, err2); err != nil || len(got) == 0 || !bytes.Equal(got, want) {
		t.Errorf("sent %q, want %q (%v)", got, want, err)
	}
}

func TestUnpackRemovesIncompleteFile(t *testing.T) {
	const header = 512
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "d"), 0o750); err != nil {
		t.Fatal(err)
	}

	_, _, err := Unpack(bytes.NewReader(containerArchive(t)[:header+2]), "/d", dir, nil)

	if !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("Unpack returned %v, want an unexpected end", err)
	}
	if _, err := os.Stat(filepath.Join(dir, "d", "a")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the incomplete file remains: %v", err)
	}
}

func TestUnpackHardLinks(t *testing.T) {
	dir := t.TempDir()
	to := filepath.Join(dir, "d")
	if err := errors.Join(os.Mkdir(to, 0o750), os.WriteFile(filepath.Join(to, "mine"), []byte("mine"), 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, _, err := Unpack(bytes.NewReader(containerArchive(t)), "/d", dir, func(warning string) { t.Errorf("unexpected warning: %s", warning) }); err != nil {
		t.Fatal(err)
	}
	same := func(a, b string) bool {
		x, err1 := os.Stat(filepath.Join(to, a))
		y, err2 := os.Stat(filepath.Join(to, b))
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		return os.SameFile(x, y)
	}
	if !same("a", "b") || same("c", "mine") {
		t.Errorf("b is linked to a: %t, want true; c is linked to the existing file: %t, want false", same("a", "b"), same("c", "mine"))
	}

	var rewritten bytes.Buffer
	if err := RestoreHardLinks(&rewritten, bytes.NewReader(containerArchive(t))); err != nil {
		t.Fatal(err)
	}
	in := tar.NewReader(&rewritten)
	for _, want := range []string{"", "d/a", "d/mine"} {
		h, err := in.Next()
		if err != nil || h.Linkname != want || h.PAXRecords[tarcopy.RecordLink] != "" {
			t.Fatalf("got %v, %v, want a link to %q", h, err, want)
		}
	}
}

func TestPackHardLinkOnce(t *testing.T) {
	dir := t.TempDir()
	a := filepath.Join(dir, "a")
	if err := errors.Join(os.WriteFile(a, make([]byte, 100_000), 0o600), os.Link(a, filepath.Join(dir, "b"))); err != nil {
		t.Skip("links are not supported:", err)
	}
	var out bytes.Buffer
	if err := (&Packer{}).Pack(&out, dir); err != nil || out.Len() > 150_000 {
		t.Errorf("Pack wrote %d bytes, %v, want a single copy of the data", out.Len(), err)
	}
}

func TestUnpackSkipsEscapingLinks(t *testing.T) {
	t.Parallel()
	links := []struct{ name, target, want string }{ // want is empty if the link is skipped
		{"sibling", "file", "file"},
		{"sub/up", "../file", "../file"},
		{"sub/top", "..", ".."},
		{"absolute-sibling", "/srv/d/file", "file"},
		{"sub/absolute-up", "/srv/d/file", "../file"},
		{"by-parent", "../d/file", "file"},
		{"absolute", "/etc/passwd", ""},
		{"similar", "/srv/d2/file", ""},
		{"out", "../x", ""},
		{"through", "sub/top/../x", ""},
		{"absolute-through", "/srv/d/sub/top/../x", ""},
		{"sub/top/inside", "../../x", ""},
	}
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "d/", Mode: 0o755})
	w.WriteHeader(&tar.Header{Typeflag: tar.TypeDir, Name: "d/sub/", Mode: 0o755})
	for _, l := range links {
		w.WriteHeader(&tar.Header{Typeflag: tar.TypeSymlink, Name: "d/" + l.name, Linkname: l.target})
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ from, to, tree string }{{"/srv/d/.", "", ""}, {"/srv/d/.", "new", "new"}, {"/srv/d", "", "d"}, {"/srv/d/", "new", "new"}} {
		dir := t.TempDir()
		if _, _, err := Unpack(bytes.NewReader(archive.Bytes()), tt.from, filepath.Join(dir, tt.to), func(string) {}); err != nil {
			t.Fatal(err)
		}
		for _, l := range links {
			if got, _ := os.Readlink(filepath.Join(dir, tt.tree, l.name)); filepath.ToSlash(got) != l.want {
				t.Errorf("%+v: the link %s to %s points to %q, want %q", tt, l.name, l.target, got, l.want)
			}
		}
	}
}
