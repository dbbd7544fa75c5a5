package volumesource

import (
	"archive/tar"
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/volumearchive"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

// An imported is the outcome of reading a source.
type imported struct {
	archive  []byte // incomplete if err is set
	warnings string
	err      error
}

func read(t testing.TB, source string, opt Options) (out imported) {
	t.Helper()
	opt.Warn = func(text string) { out.warnings += text + "\n" }
	if opt.Progress == nil {
		opt.Progress = func(int64, int64) {}
	}
	s, err := Parse(source, opt)
	if err != nil {
		return imported{err: err}
	}
	var buf bytes.Buffer
	w, err := volumearchive.NewWriter(&buf, volumearchive.About{Claim: "default/data", Moment: time.Now()})
	if err != nil {
		t.Fatal(err)
	}

	out.err = s.CopyTo(t.Context(), w)
	if out.err == nil {
		out.err = w.Close()
	}
	out.archive = buf.Bytes()
	return out
}

// unpack extracts the archive as a node does.
func (i imported) unpack(t testing.TB) (dir string) {
	t.Helper()
	if i.err != nil {
		t.Fatal(i.err)
	}
	dir = t.TempDir()
	if _, err := archive.Unpack(t.Context(), dir, 1<<30, bytes.NewReader(i.archive)); err != nil {
		t.Fatal(err)
	}
	return dir
}

// wantError checks the message and hint, and that a node rejects what was written before the error.
func (i imported) wantError(t testing.TB, text string) {
	t.Helper()
	if i.err == nil {
		t.Fatalf("the source was accepted, want an error with %q", text)
	}
	if f := clierr.From(i.err); !strings.Contains(f.Message+"\n"+f.Hint, text) {
		t.Errorf("got %q with hint %q, want %q", f.Message, f.Hint, text)
	}
	if _, err := archive.Check(t.Context(), bytes.NewReader(i.archive)); err == nil {
		t.Error("a node accepts the partial archive")
	}
}

// makeTar builds an archive. An entry is "DIR/", "FILE=CONTENT", "NAME->SYMLINK" or "NAME=>HARDLINK".
func makeTar(t testing.TB, entries ...string) []byte {
	t.Helper()
	var buf bytes.Buffer
	w := tar.NewWriter(&buf)
	for _, e := range entries {
		h := &tar.Header{Mode: 0o755, Uid: os.Getuid(), Gid: os.Getgid(), Name: e, Typeflag: tar.TypeDir}
		content := ""
		if name, to, ok := strings.Cut(e, "->"); ok {
			h.Name = name
			h.Linkname = to
			h.Typeflag = tar.TypeSymlink
		} else if name, to, ok := strings.Cut(e, "=>"); ok {
			h.Name = name
			h.Linkname = to
			h.Typeflag = tar.TypeLink
		} else if name, text, ok := strings.Cut(e, "="); ok {
			h.Name = name
			h.Size = int64(len(text))
			h.Typeflag = tar.TypeReg
			content = text
		}
		if err := w.WriteHeader(h); err != nil {
			t.Fatal(err)
		}
		io.WriteString(w, content)
	}
	w.Close()
	return buf.Bytes()
}

func writeFiles(t testing.TB, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
