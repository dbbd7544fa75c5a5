package disk

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

const mb = 1 << 20

type errnoError struct{ errno syscall.Errno }

func (e *errnoError) Error() string { return "write: " + e.errno.Error() }
func (e *errnoError) Unwrap() error { return e.errno }

// fake is an in-memory Medium.
type fake struct {
	mu       sync.Mutex
	free     uint64
	readOnly bool
	err      error
	delay    time.Duration
	hold     chan struct{}
	reserve  uint64
	probes   int
	touches  int
}

func (f *fake) set(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fake) Space() (uint64, bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.free, f.readOnly, nil
}

func (f *fake) Probe() error {
	f.mu.Lock()
	f.probes++
	delay := f.delay
	hold := f.hold
	f.mu.Unlock()
	time.Sleep(delay)
	if hold != nil {
		<-hold
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case f.readOnly:
		return syscall.EROFS
	case f.free == 0:
		return syscall.ENOSPC
	}
	return f.err
}

func (f *fake) Touch() error {
	f.mu.Lock()
	f.touches++
	f.probes-- // Touch reuses Probe but must not count as a probe
	f.mu.Unlock()
	return f.Probe()
}

func (f *fake) Reserve() (uint64, uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.reserve, 64 * mb
}

func (f *fake) CreateReserve() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.free < 64*mb {
		return syscall.ENOSPC
	}
	f.reserve = 64 * mb
	f.free = f.free - 64*mb
	return nil
}

func (f *fake) FreeReserve() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.free += f.reserve
	f.reserve = 0
	return nil
}

func inBubble(t *testing.T, f *fake, test func(*testing.T, *Disk)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		d := New("/data", f, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- d.Run(ctx) }()
		test(t, d)
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func awaitProblems(t *testing.T, d *Disk, limit time.Duration, want ...string) {
	t.Helper()
	deadline := time.After(limit)
	for {
		changed := d.Changed()
		got := slices.Sorted(maps.Keys(d.Problems()))
		if slices.Equal(got, want) {
			return
		}
		select {
		case <-changed:
		case <-deadline:
			t.Fatalf("after %v: got problems %v, want %v", limit, got, want)
		}
	}
}

func TestFullDiskFreesAndRecreatesReserve(t *testing.T) {
	f := &fake{free: 1000 * mb}
	inBubble(t, f, func(t *testing.T, d *Disk) {
		time.Sleep(time.Minute)
		if reserve, want := f.Reserve(); reserve != want {
			t.Fatalf("the reserve has %d bytes, want %d", reserve, want)
		}
		f.set(func() { f.free = 0 }) // other programs filled the disk
		attempts := 0
		err := d.Do(func() error {
			attempts++
			if free, _, _ := f.Space(); free == 0 {
				return syscall.ENOSPC
			}
			return nil
		})
		if err != nil || attempts != 2 {
			t.Errorf("got %d attempts and error %v, want a successful second attempt", attempts, err)
		}
		awaitProblems(t, d, time.Second, Full)
		time.Sleep(time.Minute)
		awaitProblems(t, d, 0, Full)
		f.set(func() { f.free = 500 * mb })
		awaitProblems(t, d, 5*time.Second)
		if reserve, want := f.Reserve(); reserve != want {
			t.Errorf("the recreated reserve has %d bytes, want %d", reserve, want)
		}
	})
}

func TestHungDiskIsReported(t *testing.T) {
	f := &fake{free: 1000 * mb}
	inBubble(t, f, func(t *testing.T, d *Disk) {
		hold := make(chan struct{})
		time.Sleep(time.Minute)
		done := d.Write()
		awaitProblems(t, d, hungThreshold+time.Second, Slow)
		time.Sleep(time.Minute)
		f.set(func() { f.hold = hold })
		done(nil) // this write returns, but the next one hangs
		time.Sleep(time.Minute)
		awaitProblems(t, d, 0, Slow)
		f.set(func() { f.hold = nil })
		close(hold)
		awaitProblems(t, d, 20*time.Second)
	})
}

func TestShutdownDoesNotWaitForHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fake{free: 1000 * mb, reserve: 64 * mb, readOnly: true, hold: make(chan struct{})}
		d := New("/data", f, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- d.Run(ctx) }()
		time.Sleep(time.Minute)
		cancel()
		start := time.Now()
		if err := <-done; err != nil || time.Since(start) > shutdownTimeout {
			t.Errorf("Run returned after %v with error %v, want nil within shutdownTimeout", time.Since(start), err)
		}
		close(f.hold)
	})
}

func TestHealthyDiskIsNotProbed(t *testing.T) {
	f := &fake{free: 1000 * mb, reserve: 64 * mb}
	inBubble(t, f, func(t *testing.T, d *Disk) {
		time.Sleep(time.Hour)
		for range 100 {
			if err := d.Do(func() error { return nil }); err != nil {
				t.Error(err)
			}
		}
		time.Sleep(time.Hour)
		if f.probes != 0 {
			t.Errorf("got %d probes of a healthy disk, want none", f.probes)
		}
		if err := d.Do(func() error { return errors.New("not a disk error") }); err == nil || f.probes != 0 {
			t.Errorf("got error %v and %d probes, want an error and no probes", err, f.probes)
		}
	})
}

func TestProbeWhile(t *testing.T) {
	f := &fake{free: 1000 * mb, reserve: 64 * mb}
	synctest.Test(t, func(t *testing.T) {
		d := New("/data", f, slog.New(slog.DiscardHandler))
		var needed atomic.Bool
		d.ProbeWhile(needed.Load)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- d.Run(ctx) }()
		needed.Store(true)
		time.Sleep(time.Hour)
		var probes int
		f.set(func() { probes = f.probes })
		if limit := int(time.Hour / sampleInterval); probes == 0 || probes > limit {
			t.Errorf("got %d probes in an hour, want between 1 and %d", probes, limit)
		}
		hold := make(chan struct{})
		f.set(func() { f.hold = hold })
		awaitProblems(t, d, 2*sampleInterval+hungThreshold, Slow)
		cancel()
		close(hold)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func TestTouchEvery(t *testing.T) {
	const interval = 5 * time.Second
	for name, tt := range map[string]struct {
		inject func(*fake)
		want   string
	}{
		"hung":      {func(f *fake) { f.hold = make(chan struct{}) }, Slow},
		"read-only": {func(f *fake) { f.err = syscall.EROFS }, ReadOnly},
		"failing":   {func(f *fake) { f.err = syscall.EIO }, Failing},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &fake{free: 1000 * mb, reserve: 64 * mb}
				main, d := New("/data", &fake{free: 1000 * mb, reserve: 64 * mb}, slog.New(slog.DiscardHandler)), New("/data/volumes", f, slog.New(slog.DiscardHandler))
				main.Include(d)
				d.TouchEvery(func() time.Duration { return interval })
				ctx, cancel := context.WithCancel(t.Context())
				var running sync.WaitGroup
				for _, d := range []*Disk{main, d} {
					running.Go(func() { _ = d.Run(ctx) })
				}
				time.Sleep(time.Hour)
				f.set(func() {
					if limit := int(time.Hour / interval); f.touches < limit-1 || f.touches > limit+1 || f.probes != 0 {
						t.Errorf("got %d touches and %d probes in an hour, want %d touches and no probes", f.touches, f.probes, limit)
					}
					f.touches = 0
					tt.inject(f)
				})
				awaitProblems(t, main, interval+hungThreshold+time.Second, tt.want) // main reports d's problem; a touch may have just finished
				time.Sleep(time.Hour)
				awaitProblems(t, main, 0, tt.want)
				var hold chan struct{}
				f.set(func() {
					if f.touches != 1 || f.hold != nil && f.probes != 0 {
						t.Errorf("got %d touches and %d probes of an unhealthy disk, want one touch, followed by probes unless it hangs", f.touches, f.probes)
					}
					hold = f.hold
					f.hold = nil
					f.err = nil
				})
				if hold != nil {
					close(hold)
				}
				awaitProblems(t, main, 10*time.Second)
				cancel()
				running.Wait()
			})
		})
	}
}

func TestTouchReusesFile(t *testing.T) {
	dir := t.TempDir()
	m, err := ForDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if err := m.Touch(); err != nil {
			t.Fatal(err)
		}
	}
	if list, err := os.ReadDir(dir); err != nil || len(list) != 1 {
		t.Errorf("ReadDir returned %d files and error %v, want 1 file", len(list), err)
	}
	if info, err := os.Stat(filepath.Join(dir, touchFile)); err != nil || info.Size() > 16 {
		t.Errorf("Stat of the touch file = %v, %v; want a file of a few bytes", info, err)
	}
}

func TestMountedSkipsPlainDirectory(t *testing.T) {
	dir := t.TempDir()
	for _, target := range []string{dir, filepath.Join(dir, "absent")} {
		if err := Mounted(target).Touch(); err != nil {
			t.Error(err)
		}
	}
	if list, err := os.ReadDir(dir); err != nil || len(list) != 0 {
		t.Errorf("ReadDir = %v, %v; want no files", list, err)
	}
}

func TestFailingDiskRecovers(t *testing.T) {
	f := &fake{free: 1000 * mb, reserve: 64 * mb, err: syscall.EIO}
	inBubble(t, f, func(t *testing.T, d *Disk) {
		if err := d.Do(f.Probe); !errors.Is(err, syscall.EIO) {
			t.Errorf("Do(Probe) = %v, want EIO", err)
		}
		awaitProblems(t, d, time.Second, Failing)
		time.Sleep(time.Minute)
		awaitProblems(t, d, 0, Failing)
		f.set(func() { f.err = nil })
		awaitProblems(t, d, 5*time.Second)
	})
}

func TestSlowDiskRecovers(t *testing.T) {
	f := &fake{free: 1000 * mb, reserve: 64 * mb, delay: 500 * time.Millisecond}
	inBubble(t, f, func(t *testing.T, d *Disk) {
		for range 3 {
			if err := d.Do(f.Probe); err != nil {
				t.Error(err)
			}
		}
		awaitProblems(t, d, time.Second, Slow)
		time.Sleep(time.Minute)
		awaitProblems(t, d, 0, Slow)
		f.set(func() { f.delay = 0 })
		awaitProblems(t, d, 10*time.Second)
	})
}

func TestReserveSurvivesRestart(t *testing.T) {
	dir := t.TempDir()
	m, err := ForDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	before, readOnly, err := m.Space()
	if err != nil || readOnly {
		t.Fatalf("Space returned readOnly = %v and error %v, want a writable disk", readOnly, err)
	}
	if err := m.Probe(); err != nil {
		t.Fatal(err)
	}
	_, want := m.Reserve()
	if want == 0 {
		t.Logf("%s is in memory, so it has no reserve", dir)
		return
	}
	if err := m.CreateReserve(); err != nil {
		t.Fatal(err)
	}
	reopened, err := ForDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	if reserve, _ := reopened.Reserve(); reserve != want {
		t.Errorf("after a restart the reserve has %d bytes, want %d", reserve, want)
	}
	if after, _, err := m.Space(); err != nil || after+want/2 > before {
		t.Errorf("got %d free bytes after reserving %d of %d (error %v), want the reserve to use up space", after, want, before, err)
	}
	if err := reopened.FreeReserve(); err != nil {
		t.Error(err)
	}
	if reserve, _ := reopened.Reserve(); reserve != 0 {
		t.Errorf("the freed reserve has %d bytes, want 0", reserve)
	}
}
