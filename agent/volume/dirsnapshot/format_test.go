package dirsnapshot

import (
	"archive/tar"
	"bytes"
	"io"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/node/datause"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// The store in testdata/format17 has the first format, and an interrupted revert. Never regenerate it.
func TestFirstFormatOpens(t *testing.T) {
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("testdata/format17")); err != nil {
		t.Fatal(err)
	}
	none := func() ([]string, error) { return nil, nil }
	s, err := Open(Config{Dir: dir, Untrusted: none, DockerPaths: none, Now: time.Now, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}

	for snapshot, want := range map[string]string{"s": strings.Repeat("old ", 5000), "before-r": "new"} {
		var archive bytes.Buffer
		path := &skeinv1.DirectorySnapshotPath{Snapshot: snapshot, Directory: "/srv/wiki/data", Path: []byte("pages/home")}
		if _, err := s.Read(t.Context(), path, &archive); err != nil {
			t.Fatal(err)
		}

		in := tar.NewReader(&archive)
		h, err := in.Next()
		if err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(in); err != nil || string(got) != want || h.Mode != 0o644 {
			t.Errorf("snapshot %s has %.20q with mode %o, %v; want %.20q", snapshot, got, h.Mode, err, want)
		}
	}

	if s.CheckUses([]datause.Use{{Namespace: "wiki", ID: "/srv/wiki/data"}}) == nil {
		t.Error("the interrupted revert does not hold its directory")
	}
}
