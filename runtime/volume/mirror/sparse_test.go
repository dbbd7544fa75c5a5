package mirror_test

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// A realCopy is a thin volume without mirrors in a directory. It runs in real time.
type realCopy struct {
	*mirror.Copy

	changed notify.Signal
	stop    func()
}

// startThinCopy starts a copy, which continues with its stored record if it has one.
func startThinCopy(t *testing.T, dir mirror.Dir, size int64) *realCopy {
	t.Helper()
	meta, err := mirror.ReadMeta(dir)
	must(t, err)
	record := meta.Record
	if record.Revision == 0 {
		record = mirrorstate.New(0, size, mirrorstate.Member{Image: "a", Node: "n1"})
		record.Thin = true
	}

	c := &realCopy{changed: notify.New()}
	started := time.Now()
	c.Copy = mirror.New(mirror.Config{
		Node:    "n1",
		Disk:    dir,
		Logger:  slog.New(slog.DiscardHandler),
		Changed: c.changed.Notify,
		Lease:   func(uint64, time.Duration) error { return nil },
		Now:     func() time.Duration { return time.Since(started) },
		Propose: func(_ context.Context, p mirrorstate.Proposal) (mirrorstate.Record, error) {
			return record.Accept("n1", p)
		},
	}, record)

	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { c.Run(ctx) })
	c.stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(c.stop)

	c.await(t, "the device", func() bool { return c.Device() != nil })
	return c
}

func (c *realCopy) await(t *testing.T, what string, done func() bool) {
	t.Helper()
	timeout := time.After(time.Minute)
	for !done() {
		select {
		case <-c.changed.C():
		case <-timeout:
			t.Fatalf("timed out waiting for %s; the status is %+v", what, c.Status())
		}
	}
}

func (c *realCopy) put(t *testing.T, value uint64, off int64, size int) {
	t.Helper()
	_, err := c.Device().WriteAt(fill(value, size), off)
	must(t, err, c.Device().Flush())
}

func (c *realCopy) expect(t *testing.T, value uint64, off int64, size int) {
	t.Helper()
	got := make([]byte, size)
	if _, err := c.Device().ReadAt(got, off); err != nil || !bytes.Equal(got, fill(value, size)) {
		t.Errorf("%d bytes at offset %d do not hold %d (%v)", size, off, value, err)
	}
}

func TestThinCopyInDirectoryStaysSparse(t *testing.T) {
	t.Parallel()
	const size = 1 << 40
	dir := mirror.Dir(filepath.Join(t.TempDir(), "copy"))

	c := startThinCopy(t, dir, size)
	wantAllocated(t, dir, "new", 0, 0)
	c.put(t, 1, 0, sectorSize)
	c.put(t, 2, size-sectorSize, sectorSize)
	wantAllocated(t, dir, "written", 2*unit, 3*unit)
	c.stop()

	for _, retired := range []bool{false, true} {
		if retired {
			must(t, dir.ReleaseReservation())
		}

		c = startThinCopy(t, dir, size)
		c.put(t, 3, 8*mib, 2*mib)
		must(t, c.Device().Zero(unit, size-2*unit), c.Device().Flush())
		wantAllocated(t, dir, "restarted and trimmed", 2*sectorSize, 3*unit)
		c.expect(t, 1, 0, sectorSize)
		c.expect(t, 0, 8*mib, 2*mib)
		c.expect(t, 2, size-sectorSize, sectorSize)
		c.stop()
	}
}

func TestDiskAllocatesAndPunches(t *testing.T) {
	t.Parallel()
	forEachDisk(t, func(t *testing.T, _ testDisk, f mirror.File) {
		must(t, f.Release(0, 32*mib))
		want := fill(1, 3*unit)
		_, err := f.WriteAt(want, 20*mib)
		must(t, err, f.Allocate(20*mib, 3*unit), f.Punch(20*mib+unit, unit+100))
		clear(want[unit : 2*unit+100])

		got := make([]byte, len(want))
		if _, err := f.ReadAt(got, 20*mib); err != nil || !bytes.Equal(got, want) || f.Size() != 32*mib {
			t.Errorf("the file has %d bytes, or other data (%v)", f.Size(), err)
		}
		for off, want := range map[int64]int64{20 * mib: 20*mib + unit, 24 * mib: 24 * mib, 40 * mib: 40 * mib} {
			if got := f.NextHole(off); got != want {
				t.Errorf("NextHole(%d) = %d, want %d", off, got, want)
			}
		}
	})
}

func TestCanReserveLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	parent := t.TempDir()

	ok, fsType := mirror.Dir(filepath.Join(parent, "not", "yet")).CanReserve()
	if !ok || fsType == "" {
		t.Errorf("CanReserve = %v, %q", ok, fsType)
	}
	if entries, err := os.ReadDir(parent); err != nil || len(entries) > 0 {
		t.Errorf("the directory has %v (%v)", entries, err)
	}
}
