package mirror

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/storage/damage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

func TestReportFollowsDamagedFile(t *testing.T) {
	t.Parallel()
	const mke2fs, debugfs = "/sbin/mke2fs", "/sbin/debugfs"
	if _, err := os.Stat(mke2fs); err != nil {
		t.Skip("needs e2fsprogs")
	}
	run := func(program string, args ...string) {
		t.Helper()
		if out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}

	s := newIdleSupervisor(t)
	root := t.TempDir()
	content := []byte("the only order")
	err := errors.Join(
		os.Mkdir(s.cfg.RunDir, 0o700),
		os.Mkdir(filepath.Join(root, "data"), 0o700),
		os.WriteFile(filepath.Join(root, "data", "orders"), content, 0o600),
	)
	if err != nil {
		t.Fatal(err)
	}
	device := process.DevicePath(s.cfg.RunDir, "v", 3)
	run(mke2fs, "-q", "-t", "ext4", "-b", "4096", "-O", "^inline_data", "-d", root, device, "16M")
	image, err := os.ReadFile(device)
	if err != nil {
		t.Fatal(err)
	}

	status := mirrorstate.Status{Epoch: 3, Damage: mirrorstate.Damage{Blocks: 1, Offsets: []int64{int64(bytes.Index(image, content))}}}
	search := func() damage.Report {
		s.setCopies(map[string]mirrorstate.Status{"v": status})
		s.updateLocation(t.Context(), "v")
		return s.describeRunning("v", status).Results.Affected
	}

	s.setCopies(map[string]mirrorstate.Status{"v": status})
	if got := s.KnownDamage("v"); !got.Unnamed {
		t.Errorf("before the search: got %+v, want unnamed damage", got)
	}
	if got := search(); !slices.Equal(got.Items(), []string{"orders"}) {
		t.Errorf("got %+v, want the file orders", got)
	}

	run(debugfs, "-w", "-R", "rm /data/orders", device)
	if got := search(); !got.Equal(damage.Report{Unused: true}) {
		t.Errorf("after the deletion: got %+v, want unused blocks", got)
	}

	status.Damage.Blocks++
	if got := search(); !got.Unnamed {
		t.Errorf("with more blocks than offsets: got %+v, want unnamed damage", got)
	}

	status.Damage = mirrorstate.Damage{}
	if got := search(); !got.Equal(damage.Report{}) || len(s.located) > 0 {
		t.Errorf("without damage: got %+v", got)
	}
}

func TestSearchIsRepeatedOnlyAfterChanges(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for name, tt := range map[string]struct {
		change func(*location, *mirrorstate.Status)
		want   bool
	}{
		"idle":          {func(*location, *mirrorstate.Status) {}, false},
		"write":         {func(_ *location, s *mirrorstate.Status) { s.Written++ }, true},
		"new epoch":     {func(_ *location, s *mirrorstate.Status) { s.Epoch++ }, true},
		"another block": {func(_ *location, s *mirrorstate.Status) { s.Damage.Offsets = []int64{8192} }, true},
		"failure":       {func(l *location, _ *mirrorstate.Status) { l.retryAt = now.Add(-time.Second) }, true},
		"write during the pause": {func(l *location, s *mirrorstate.Status) {
			s.Written++
			l.notBefore = now.Add(time.Second)
		}, false},
	} {
		last := location{blocks: 1, offsets: []int64{4096}, epoch: 1, written: 7}
		status := mirrorstate.Status{Epoch: 1, Written: 7, Damage: mirrorstate.Damage{Blocks: 1, Offsets: []int64{4096}}}
		tt.change(&last, &status)
		if got := last.isDue(status, now); got != tt.want {
			t.Errorf("%s: isDue = %t, want %t", name, got, tt.want)
		}
	}
}
