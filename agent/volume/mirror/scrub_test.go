package mirror

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func TestReportNamesDifferingFiles(t *testing.T) {
	t.Parallel()
	const mke2fs = "/sbin/mke2fs"
	if _, err := os.Stat(mke2fs); err != nil {
		t.Skip("needs e2fsprogs")
	}

	s := newIdleSupervisor(t)
	root := t.TempDir()
	content := bytes.Repeat([]byte("order 1\n"), 8<<10)
	err := errors.Join(
		os.Mkdir(s.cfg.RunDir, 0o700),
		os.Mkdir(filepath.Join(root, "data"), 0o700),
		os.WriteFile(filepath.Join(root, "data", "orders"), content, 0o600),
	)
	if err != nil {
		t.Fatal(err)
	}

	device := process.DevicePath(s.cfg.RunDir, "v", 3)
	format := exec.CommandContext(t.Context(), mke2fs, "-q", "-t", "ext4", "-b", "4096", "-d", root, device, "16M")
	if out, err := format.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	image, err := os.ReadFile(device)
	if err != nil {
		t.Fatal(err)
	}

	differences := mirrorstate.Differences{Offsets: []int64{int64(bytes.Index(image, content[:4096]))}}
	status := mirrorstate.Status{Epoch: 3, Mirrors: []mirrorstate.Mirror{{Node: "n2", Differences: differences}, {Node: "n3"}}}
	s.setCopies(map[string]mirrorstate.Status{"v": status})
	if !s.updateDifferingFiles(t.Context()) {
		t.Error("there was no search")
	}
	if s.updateDifferingFiles(t.Context()) {
		t.Error("the search was repeated for the same offsets")
	}

	mirrors := s.describeRunning("v", status).Mirrors
	if !slices.Equal(mirrors[0].Differences.Files, []string{"orders"}) || mirrors[1].Differences.Files != nil {
		t.Errorf("got the mirrors %+v, want the file orders for n2 only", mirrors)
	}
}

func TestReportablePaths(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", maxPathLength)
	got := reportablePaths([]string{"/data", "/data/a/b", "/data/bad\xff", "/data/y" + long, "/lost+found/c"})
	if want := []string{"a/b", "bad?", "..." + long}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}

	if got := reportablePaths(slices.Repeat([]string{"/data/a"}, 100)); len(got) != maxDifferingFiles {
		t.Errorf("got %d paths, want %d", len(got), maxDifferingFiles)
	}
}
