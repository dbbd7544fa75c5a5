//go:build kernel

package archive

import (
	"bytes"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"github.com/skein-dev/skein/runtime/image"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "unpack-for-test" {
		os.Exit(image.UnpackMain(os.Args[2:]))
	}
	os.Exit(m.Run())
}

func TestArchiveImportsThreeImages(t *testing.T) {
	archive, err := Build([]byte("the program"), runtime.GOARCH)
	if err != nil {
		t.Fatal(err)
	}
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	s, err := image.Open(image.Options{
		Dir: dir, UnpackCommand: []string{"/usr/bin/env", "GORACE=atexit_sleep_ms=0", self, "unpack-for-test"}, Logger: slog.New(slog.NewTextHandler(io.Discard, nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	list, err := s.Import(t.Context(), bytes.NewReader(archive))
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{"skein/demo:v1", "skein/demo:v2", "skein/demo:bad"} {
		if len(list) != 3 || list[i].Reference != want {
			t.Fatalf("imported %+v, want %s at index %d", list, want, i)
		}
		cfg, err := s.Config(t.Context(), list[i].Digest)
		if err != nil || cfg.Entrypoint[0] != "/bin/demo" || cfg.User != "demo" {
			t.Errorf("Config(%s) = %+v, %v, want entrypoint /bin/demo and user demo", want, cfg, err)
		}
		if _, err := s.Mounts(t.Context(), want, list[i].Digest); err != nil {
			t.Errorf("%s: %v", want, err)
		}
	}
	// One directory for the program, one per version and one per root filesystem.
	dirs, err := filepath.Glob(filepath.Join(dir, "snapshots", "snapshots", "*"))
	if err != nil || len(dirs) != 1+3+3 {
		t.Errorf("got %d snapshot directories, %v; want 7", len(dirs), err)
	}
}
