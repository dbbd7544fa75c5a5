package blockdev

import (
	"encoding/binary"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/signals/notify"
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

// A simulatedVolume runs a syncer's schedule in virtual time.
type simulatedVolume struct {
	set   syncerSet
	syncs chan time.Time // their starts
}

// simulateVolume runs a test with a volume whose syncs each take the time cost.
func simulateVolume(t *testing.T, cost time.Duration, test func(*testing.T, *simulatedVolume)) {
	synctest.Test(t, func(t *testing.T) {
		s := &syncer{changed: make(chan time.Time, 1), saved: notify.New()}
		s.fsid.Store(&unix.Fsid{})
		v := &simulatedVolume{set: syncerSet{syncers: map[Mount]*syncer{"": s}}, syncs: make(chan time.Time, 1000)}

		sync := func() {
			v.syncs <- time.Now()
			time.Sleep(cost)
		}
		go func() {
			for at := range s.changed {
				s.schedule(at.Add(writeBackDelay), sync)
			}
		}()

		test(t, v)
		time.Sleep(time.Minute)
		close(s.changed)
	})
}

// emit sends n events, each followed by a pause.
func (v *simulatedVolume) emit(mask uint64, n int, pause time.Duration) {
	event := make([]byte, fsidEnd)
	binary.NativeEndian.PutUint64(event[maskOffset:], mask)
	for range n {
		v.set.dispatch(event, time.Now())
		time.Sleep(pause)
	}
}

const ms = time.Millisecond

func TestDelayOfAnUpload(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		cost time.Duration // of a sync
		// The events before the upload.
		mask  uint64
		n     int
		pause time.Duration

		limit time.Duration
	}{
		"quiet volume":           {cost: 20 * ms, limit: saveDelay},
		"last of six thumbnails": {20 * ms, unix.FAN_CLOSE_WRITE, 6, 60 * ms, saveDelay},
		"busy open database":     {200 * ms, unix.FAN_MODIFY, 1500, 7 * ms, saveDelay},
		"reopened log":           {4 * ms, unix.FAN_CLOSE_WRITE, 1500, 7 * ms, 150 * ms},
		"end of an archive":      {20 * ms, unix.FAN_CLOSE_WRITE, 300, ms, 150 * ms},
		"after a large file":     {5 * time.Second, unix.FAN_CLOSE_WRITE, 1, 7 * time.Second, saveDelay},
		"budget used up":         {300 * ms, unix.FAN_CLOSE_WRITE, 1500, 7 * ms, time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			simulateVolume(t, tt.cost, func(t *testing.T, v *simulatedVolume) {
				v.emit(tt.mask, tt.n, tt.pause)
				saved := time.Now()
				v.emit(unix.FAN_MOVED_TO, 1, 0)

				start := <-v.syncs
				for start.Before(saved) {
					start = <-v.syncs
				}
				if delay := start.Sub(saved); delay > tt.limit {
					t.Errorf("the sync starts after %v, want at most %v", delay, tt.limit)
				}
			})
		})
	}
}

func TestSyncsUnderSustainedLoad(t *testing.T) {
	t.Parallel()
	const period = 10500 * ms
	for name, tt := range map[string]struct {
		cost        time.Duration // of a sync
		mask        uint64
		pause       time.Duration
		least, most int
	}{
		"open files":  {ms, unix.FAN_MODIFY, 7 * ms, 10, 10},
		"archive":     {ms, unix.FAN_CLOSE_WRITE, ms, 10, 10},
		"short syncs": {10 * ms, unix.FAN_CLOSE_WRITE, 7 * ms, 45, 52},
		"long syncs":  {200 * ms, unix.FAN_CLOSE_WRITE, 7 * ms, 10, 11},
	} {
		t.Run(name, func(t *testing.T) {
			simulateVolume(t, tt.cost, func(t *testing.T, v *simulatedVolume) {
				v.emit(tt.mask, int(period/tt.pause), tt.pause)
				if n := len(v.syncs); n < tt.least || n > tt.most {
					t.Errorf("got %d syncs in %v, want %d to %d", n, period, tt.least, tt.most)
				}
			})
		})
	}
}
