package transfer

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// newVolume returns a directory with links to the file "secret" in its parent.
func newVolume(t *testing.T) *os.File {
	t.Helper()
	host := t.TempDir()
	data := filepath.Join(host, "data")
	err := errors.Join(
		os.WriteFile(filepath.Join(host, "secret"), []byte("of the host"), 0o600),
		os.MkdirAll(filepath.Join(data, "sub"), 0o700),
		os.WriteFile(filepath.Join(data, "sub", "file"), []byte("text"), 0o600),
		os.Symlink("../../secret", filepath.Join(data, "sub", "secret")),
		os.Symlink("sub/../sub", filepath.Join(data, "inside")),
		os.Symlink("..", filepath.Join(data, "up")),
		os.Symlink(host, filepath.Join(data, "absolute")),
		os.Symlink("loop", filepath.Join(data, "loop")),
	)
	if err != nil {
		t.Fatal(err)
	}

	root, err := os.Open(data)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { root.Close() })
	return root
}

// archiveContent returns the content or the link target of each entry.
func archiveContent(t *testing.T, archive io.Reader) map[string]string {
	t.Helper()
	entries := map[string]string{}
	in := tar.NewReader(archive)
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			return entries
		}
		if err != nil {
			t.Fatal(err)
		}

		content, err := io.ReadAll(in)
		if err != nil {
			t.Fatal(err)
		}
		entries[h.Name] = string(content) + h.Linkname
	}
}

func TestPackBeneathArchivesLinksWithoutFollowingThem(t *testing.T) {
	t.Parallel()
	root := newVolume(t)
	for src, want := range map[string]map[string]string{
		"sub/file":    {"file": "text"},
		"/sub/file":   {"file": "text"},
		"inside/file": {"file": "text"},
		"sub/secret":  {"secret": "../../secret"},
		"up/.":        {"up": ".."},
		"sub":         {"sub/": "", "sub/file": "text", "sub/secret": "../../secret"},
		".": {
			"root/": "", "root/sub/": "", "root/sub/file": "text", "root/sub/secret": "../../secret",
			"root/inside": "sub/../sub", "root/up": "..", "root/loop": "loop", "root/absolute": filepath.Dir(root.Name()),
		},
	} {
		var archive bytes.Buffer
		if _, err := PackBeneath(&archive, root, src); err != nil {
			t.Errorf("%s: %v", src, err)
			continue
		}
		if diff := cmp.Diff(want, archiveContent(t, &archive)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", src, diff)
		}
	}
}

func TestPackBeneathRefusesPaths(t *testing.T) {
	t.Parallel()
	root := newVolume(t)
	for src, want := range map[string]string{
		"up/secret":              "leaves the volume",
		"absolute/secret":        "leaves the volume",
		"up/data/sub":            "leaves the volume",
		"loop/file":              "loop of symbolic links",
		"../secret":              "does not exist",
		"missing":                "does not exist",
		"missing/file":           "does not exist",
		"sub/file/file":          "does not exist",
		strings.Repeat("x", 300): "does not exist",
	} {
		var archive bytes.Buffer
		_, err := PackBeneath(&archive, root, src)
		refusal, ok := errors.AsType[*SourceError](err)
		if !ok || !strings.Contains(refusal.Reason, want) || archive.Len() > 0 {
			t.Errorf("%s: got %d bytes and the error %v, want only a SourceError with %q", src, archive.Len(), err, want)
		}
	}
}

// A sabotagingWriter calls sabotage before the first write that contains trigger.
type sabotagingWriter struct {
	trigger  string
	sabotage func() error
}

func (w *sabotagingWriter) Write(p []byte) (int, error) {
	if w.sabotage == nil || !bytes.Contains(p, []byte(w.trigger)) {
		return len(p), nil
	}

	err := w.sabotage()
	w.sabotage = nil
	return len(p), err
}

func TestPackBeneathFailsRatherThanOmitData(t *testing.T) {
	t.Parallel()
	for name, sabotage := range map[string]func(dir string) error{
		"file ends early":     func(dir string) error { return os.Truncate(filepath.Join(dir, "large"), 10) },
		"listed file is gone": func(dir string) error { return os.Remove(filepath.Join(dir, "secret")) },
	} {
		t.Run(name, func(t *testing.T) {
			root := newVolume(t)
			dir := filepath.Join(root.Name(), "sub")
			if err := os.WriteFile(filepath.Join(dir, "large"), make([]byte, 1<<20), 0o600); err != nil {
				t.Fatal(err)
			}

			w := &sabotagingWriter{trigger: "sub/large", sabotage: func() error { return sabotage(dir) }}
			notices, err := PackBeneath(w, root, "sub")
			if _, blamesPath := errors.AsType[*SourceError](err); err == nil || blamesPath {
				t.Errorf("got the notices %q and the error %v, want a failure to read", notices, err)
			}
		})
	}
}
