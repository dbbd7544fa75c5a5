package blockdev

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestFailedSyncIsRetriedAndLoggedOnce(t *testing.T) {
	t.Parallel()
	var logged strings.Builder
	path := filepath.Join(t.TempDir(), "volume")
	s := &syncer{mount: Mount(path), log: slog.New(slog.NewTextHandler(&logged, nil)), changed: make(chan time.Time, 1)}

	for _, step := range []struct {
		name   string
		create func() error
		retry  bool
		lines  int // logged so far
	}{
		{"no mount point", func() error { return nil }, false, 0},
		{"unmounted", func() error { return os.Mkdir(path, 0o700) }, false, 0},
		{"first cause", func() error { return os.WriteFile(path, nil, 0o600) }, true, 1},
		{"second cause", func() error { return os.Symlink(path, path) }, true, 2},
		{"first cause again", func() error { return os.WriteFile(path, nil, 0o600) }, true, 2},
	} {
		if err := os.RemoveAll(path); err != nil {
			t.Fatal(err)
		}
		if err := step.create(); err != nil {
			t.Fatal(err)
		}
		s.sync()

		retry := len(s.changed) > 0
		if retry {
			<-s.changed
		}
		if retry != step.retry || strings.Count(logged.String(), path) != step.lines {
			t.Errorf("%s: got retry %t, want %t and %d lines that name the volume in:\n%s", step.name, retry, step.retry, step.lines, logged.String())
		}
	}
}
