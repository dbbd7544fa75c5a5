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

func (e *errnoError) Error() string { return "write somewhere: " + e.errno.Error() }
func (e *errnoError) Unwrap() error { return e.errno }

// A fake disk.
type fake struct {
	mu       sync.Mutex
	free     uint64
	readOnly bool
	err      error
	delay    time.Duration
	hold     chan struct{}
	have     uint64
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
	delay, hold := f.delay, f.hold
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
	f.probes-- // it goes the same way, and is none
	f.mu.Unlock()
	return f.Probe()
}

func (f *fake) Reserve() (uint64, uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.have, 64 * mb
}

func (f *fake) MakeReserve() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.free < 64*mb {
		return syscall.ENOSPC
	}
	f.have, f.free = 64*mb, f.free-64*mb
	return nil
}

func (f *fake) FreeReserve() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.free += f.have
	f.have = 0
	return nil
}

func inBubble(t *testing.T, f *fake, test func(*testing.T, *Disk)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		d := New("/data", f, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- d.Run(ctx) }()
		test(t, d)
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func within(t *testing.T, d *Disk, limit time.Duration, want ...string) {
	t.Helper()
	deadline := time.After(limit)
	for {
		changed := d.Changed()
		got := slices.Sorted(maps.Keys(d.Troubles()))
		if slices.Equal(got, want) {
			return
		}
		select {
		case <-changed:
		case <-deadline:
			t.Fatalf("after %v: troubles %v, want %v", limit, got, want)
		}
	}
}

func TestAFullDiskGivesItsReserveAndTakesItBack(t *testing.T) {
	f := &fake{free: 1000 * mb}
	inBubble(t, f, func(t *testing.T, d *Disk) {
		time.Sleep(time.Minute)
		if have, want := f.Reserve(); have != want {
			t.Fatalf("the reserve has %d bytes, want %d", have, want)
		}
		f.set(func() { f.free = 0 }) // others have taken it all
		attempts := 0
		err := d.Do(func() error {
			attempts++
			if free, _, _ := f.Space(); free == 0 {
				return syscall.ENOSPC
			}
			return nil
		})
		if err != nil || attempts != 2 {
			t.Errorf("%d attempts, %v: want a second one that succeeds", attempts, err)
		}
		within(t, d, time.Second, Full)
		time.Sleep(time.Minute)
		within(t, d, 0, Full)
		f.set(func() { f.free = 500 * mb })
		within(t, d, 5*time.Second)
		if have, want := f.Reserve(); have != want {
			t.Errorf("the reserve has %d bytes again, want %d", have, want)
		}
	})
}

func TestADiskThatHangsIsToldAndHoldsNobodyUp(t *testing.T) {
	f := &fake{free: 1000 * mb}
	inBubble(t, f, func(t *testing.T, d *Disk) {
		hold := make(chan struct{})
		time.Sleep(time.Minute)
		ended := d.Write()
		within(t, d, hangsAfter+time.Second, Slow)
		time.Sleep(time.Minute)
		f.set(func() { f.hold = hold })
		ended(nil) // this one came back, and what comes next hangs again
		time.Sleep(time.Minute)
		within(t, d, 0, Slow)
		f.set(func() { f.hold = nil })
		close(hold)
		within(t, d, 20*time.Second)
	})
}

func TestAnEndDoesNotWaitForADiskThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := &fake{free: 1000 * mb, have: 64 * mb, readOnly: true, hold: make(chan struct{})}
		d := New("/data", f, slog.New(slog.DiscardHandler))
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- d.Run(ctx) }()
		time.Sleep(time.Minute)
		cancel()
		begin := time.Now()
		if err := <-ended; err != nil || time.Since(begin) > farewell {
			t.Errorf("ended after %v: %v", time.Since(begin), err)
		}
		close(f.hold)
	})
}

func TestADiskThatIsWellIsNotWrittenTo(t *testing.T) {
	f := &fake{free: 1000 * mb, have: 64 * mb}
	inBubble(t, f, func(t *testing.T, d *Disk) {
		time.Sleep(time.Hour)
		for range 100 {
			if err := d.Do(func() error { return nil }); err != nil {
				t.Error(err)
			}
		}
		time.Sleep(time.Hour)
		if f.probes != 0 {
			t.Errorf("%d probes of a disk in no trouble", f.probes)
		}
		if err := d.Do(func() error { return errors.New("not the disk's fault") }); err == nil || f.probes != 0 {
			t.Errorf("%v, and %d probes", err, f.probes)
		}
	})
}

func TestADiskThatIsNeededIsProbed(t *testing.T) {
	f := &fake{free: 1000 * mb, have: 64 * mb}
	synctest.Test(t, func(t *testing.T) {
		d := New("/data", f, slog.New(slog.DiscardHandler))
		var needed atomic.Bool
		d.ProbeWhile(needed.Load)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- d.Run(ctx) }()
		needed.Store(true)
		time.Sleep(time.Hour)
		var probes int
		f.set(func() { probes = f.probes })
		if most := int(time.Hour / lookEvery); probes == 0 || probes > most {
			t.Errorf("%d probes in an hour, want some and at most %d", probes, most)
		}
		hold := make(chan struct{})
		f.set(func() { f.hold = hold })
		within(t, d, 2*lookEvery+hangsAfter, Slow)
		cancel()
		close(hold)
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

func TestADiskThatOnlyProgramsWriteToIsTouched(t *testing.T) {
	const pace = 5 * time.Second
	for name, tt := range map[string]struct {
		fault func(*fake)
		want  string
	}{
		"it hangs":        {func(f *fake) { f.hold = make(chan struct{}) }, Slow},
		"it is read-only": {func(f *fake) { f.err = syscall.EROFS }, ReadOnly},
		"it fails":        {func(f *fake) { f.err = syscall.EIO }, Failing},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := &fake{free: 1000 * mb, have: 64 * mb}
				main, d := New("/data", &fake{free: 1000 * mb, have: 64 * mb}, slog.New(slog.DiscardHandler)), New("/data/volumes", f, slog.New(slog.DiscardHandler))
				main.Beside(d)
				d.TouchEvery(func() time.Duration { return pace })
				ctx, cancel := context.WithCancel(t.Context())
				var running sync.WaitGroup
				for _, d := range []*Disk{main, d} {
					running.Go(func() { _ = d.Run(ctx) })
				}
				time.Sleep(time.Hour)
				f.set(func() {
					if most := int(time.Hour / pace); f.touches < most-1 || f.touches > most+1 || f.probes != 0 {
						t.Errorf("%d touches and %d probes in an hour, want %d and none", f.touches, f.probes, most)
					}
					f.touches = 0
					tt.fault(f)
				})
				within(t, main, pace+hangsAfter+time.Second, tt.want) // the one tells of the other; a touch may have ended just before
				time.Sleep(time.Hour)
				within(t, main, 0, tt.want)
				var hold chan struct{}
				f.set(func() {
					if f.touches != 1 || f.hold != nil && f.probes != 0 {
						t.Errorf("%d touches and %d probes of a disk in trouble, want one that hangs, or one and then probes", f.touches, f.probes)
					}
					hold, f.hold, f.err = f.hold, nil, nil
				})
				if hold != nil {
					close(hold)
				}
				within(t, main, 10*time.Second)
				cancel()
				running.Wait()
			})
		})
	}
}

func TestATouchTakesNoBlockMoreThanTheFirst(t *testing.T) {
	dir := t.TempDir()
	m, err := Folder(dir)
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if err := m.Touch(); err != nil {
			t.Fatal(err)
		}
	}
	if list, err := os.ReadDir(dir); err != nil || len(list) != 1 {
		t.Errorf("%d files, %v: want one", len(list), err)
	}
	if info, err := os.Stat(filepath.Join(dir, touchFile)); err != nil || info.Size() > 16 {
		t.Errorf("%v, %v: want a few bytes", info, err)
	}
}

func TestAFolderOnTheDiskOfItsParentIsNotTouched(t *testing.T) {
	dir := t.TempDir()
	for _, at := range []string{dir, filepath.Join(dir, "absent")} {
		if err := Mounted(at).Touch(); err != nil {
			t.Error(err)
		}
	}
	if list, err := os.ReadDir(dir); err != nil || len(list) != 0 {
		t.Errorf("%v, %v: want no file", list, err)
	}
}

func TestADiskFailsUntilSomethingCanBeWritten(t *testing.T) {
	f := &fake{free: 1000 * mb, have: 64 * mb, err: syscall.EIO}
	inBubble(t, f, func(t *testing.T, d *Disk) {
		if err := d.Do(f.Probe); !errors.Is(err, syscall.EIO) {
			t.Errorf("got %v", err)
		}
		within(t, d, time.Second, Failing)
		time.Sleep(time.Minute)
		within(t, d, 0, Failing)
		f.set(func() { f.err = nil })
		within(t, d, 5*time.Second)
	})
}

func TestASlowDiskIsSlowUntilItIsNot(t *testing.T) {
	f := &fake{free: 1000 * mb, have: 64 * mb, delay: 500 * time.Millisecond}
	inBubble(t, f, func(t *testing.T, d *Disk) {
		for range 3 {
			if err := d.Do(f.Probe); err != nil {
				t.Error(err)
			}
		}
		within(t, d, time.Second, Slow)
		time.Sleep(time.Minute)
		within(t, d, 0, Slow)
		f.set(func() { f.delay = 0 })
		within(t, d, 10*time.Second)
	})
}

func TestAFolderKeepsItsReserve(t *testing.T) {
	dir := t.TempDir()
	m, err := Folder(dir)
	if err != nil {
		t.Fatal(err)
	}
	before, readOnly, err := m.Space()
	if err != nil || readOnly {
		t.Fatalf("read-only %v, %v", readOnly, err)
	}
	if err := m.Probe(); err != nil {
		t.Fatal(err)
	}
	_, want := m.Reserve()
	if want == 0 {
		t.Logf("%s lies in memory, where no reserve is kept", dir)
		return
	}
	if err := m.MakeReserve(); err != nil {
		t.Fatal(err)
	}
	again, err := Folder(dir)
	if err != nil {
		t.Fatal(err)
	}
	if have, _ := again.Reserve(); have != want {
		t.Errorf("after a restart the reserve has %d bytes, want %d", have, want)
	}
	if after, _, err := m.Space(); err != nil || after+want/2 > before {
		t.Errorf("%d bytes are free after %d of %d were reserved (%v)", after, want, before, err)
	}
	if err := again.FreeReserve(); err != nil {
		t.Error(err)
	}
	if have, _ := again.Reserve(); have != 0 {
		t.Errorf("the reserve has %d bytes although it was freed", have)
	}
}
