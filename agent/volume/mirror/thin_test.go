package mirror

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/mirror"
)

// writeImage gives the copy of the volume "v" an image with a MiB of data.
func writeImage(t *testing.T, s *Supervisor) {
	t.Helper()
	data := make([]byte, mib)
	_, _ = rand.Read(data) // incompressible; it never fails
	err := errors.Join(os.MkdirAll(s.copyDir("v"), 0o700), os.WriteFile(filepath.Join(s.copyDir("v"), mirror.ImageFile), data, 0o600))
	if err != nil {
		t.Fatal(err)
	}
}

func TestConversionNeedsRoomForItsData(t *testing.T) {
	t.Parallel()
	s := newIdleSupervisor(t)
	s.cfg.DiskSpace = func() (size, free int64, err error) { return 1000 * mib, 100 * mib, nil }
	writeImage(t, s)

	// 30 MiB are free above the headroom, and the image can reuse its own space.
	if err := s.checkRoom("v", 30*mib+mib/2); err != nil {
		t.Errorf("data that fits is rejected: %v", err)
	}
	if err := s.checkRoom("v", 40*mib); !errors.Is(err, volume.ErrNoSpace) {
		t.Errorf("got %v for data that does not fit", err)
	}
}

func TestConversionThatWaitsForRoomIsReported(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ full, done, want bool }{{false, false, false}, {true, false, true}, {true, true, false}} {
		s := newIdleSupervisor(t)
		addMount(s, mirrorstate.Status{Epoch: 7, Full: tt.full})
		s.conversions["v"] = &conversion{progress: storage.ConversionProgress{Done: tt.done}}

		copies, _ := s.describe(nil)
		if got := copies[0].Conversion; got.Full != tt.want || (got.Problem != "") != tt.want {
			t.Errorf("%+v: the progress is %+v", tt, got)
		}
	}
}

// The leader removes retained data early only if it is large enough.
func TestDeletedThinVolumeIsMeasuredWithoutMount(t *testing.T) {
	t.Parallel()
	s := newIdleSupervisor(t)
	addMount(s, mirrorstate.Status{Epoch: 7, Full: true, Record: mirrorstate.Record{Formatted: true, Thin: true}})
	writeImage(t, s)

	if usage, err := s.Usage("v", true); err != nil || usage.Bytes < mib || !usage.Deleted {
		t.Errorf("Usage() = %+v, %v; want the image's space", usage, err)
	}
}

func TestTightDiskWakesMountsOnce(t *testing.T) {
	t.Parallel()
	s := newIdleSupervisor(t)
	for _, step := range []struct {
		disk         *skeinv1.DiskSpace
		tight, wakes bool
	}{
		{disk: nil},
		{disk: &skeinv1.DiskSpace{SizeBytes: 1000, FreeBytes: 160}},
		{disk: &skeinv1.DiskSpace{SizeBytes: 1000, FreeBytes: 140}, tight: true, wakes: true},
		{disk: &skeinv1.DiskSpace{SizeBytes: 1000, FreeBytes: 100}, tight: true},
	} {
		s.noteDisk(step.disk)
		if woken := received(s.wake.C()); s.isDiskTight() != step.tight || woken != step.wakes {
			t.Errorf("with %v: tight is %t, and woken is %t", step.disk, s.isDiskTight(), woken)
		}
	}
}

func received(signal <-chan struct{}) bool {
	select {
	case <-signal:
		return true
	default:
		return false
	}
}

func TestFileSystemThatCannotReserveIsReportedOnce(t *testing.T) {
	t.Parallel()
	for canReserve, want := range map[bool]int{true: 0, false: 1} {
		s := newIdleSupervisor(t)
		var warnings []string
		s.cfg.CanReserve = func() (bool, string) { return canReserve, "zfs" }
		s.cfg.Warn = func(_, message string) { warnings = append(warnings, message) }

		s.warnUnlessReserving()
		s.warnUnlessReserving()
		if len(warnings) != want || want > 0 && !strings.Contains(warnings[0], "(zfs)") {
			t.Errorf("got the warnings %q, want %d", warnings, want)
		}
	}
}

func TestIdleMountIsNotWoken(t *testing.T) {
	t.Parallel()
	now := time.Now().Add(time.Hour) // recent, however slowly the test runs
	for name, tt := range map[string]struct {
		idle     idleState
		skipIdle bool
		want     bool
	}{
		"idle":            {idleState{at: now, written: 5, flushes: 2}, true, false},
		"after a change":  {idleState{at: now, written: 5, flushes: 2}, false, true},
		"written to":      {idleState{at: now, written: 4, flushes: 2}, true, true},
		"flushed":         {idleState{at: now, written: 5, flushes: 1}, true, true},
		"idle for a time": {idleState{at: time.Now().Add(-idleSyncInterval), written: 5, flushes: 2}, true, true},
		"work is left":    {idleState{}, true, true},
	} {
		s := newIdleSupervisor(t)
		m := addMount(s, mirrorstate.Status{Epoch: 7, Written: 5, Flushes: 2})
		s.syncMounts(t.Context(), true)
		received(m.wake.C())
		m.setIdle(tt.idle)

		s.syncMounts(t.Context(), tt.skipIdle)
		if got := received(m.wake.C()); got != tt.want {
			t.Errorf("%s: woken is %t, want %t", name, got, tt.want)
		}
	}
}

func TestIdleMountIsWokenSoonerOnTightDisk(t *testing.T) {
	t.Parallel()
	for _, tight := range []bool{false, true} {
		s := newIdleSupervisor(t)
		s.diskTight = tight
		m := addMount(s, mirrorstate.Status{Epoch: 7})
		s.syncMounts(t.Context(), true)
		received(m.wake.C())
		m.setIdle(idleState{at: time.Now().Add(-tightSyncInterval)})

		s.syncMounts(t.Context(), true)
		if woken := received(m.wake.C()); woken != tight {
			t.Errorf("the disk is tight: %t, but the mount is woken: %t", tight, woken)
		}
	}
}

func TestIdleMountIsWokenOnlyByItsVolume(t *testing.T) {
	t.Parallel()
	release := storage.NodeMirror{Release: time.Now()}
	for name, tt := range map[string]struct {
		change func(s *Supervisor, id string)
		want   bool
	}{
		"its status":           {func(s *Supervisor, id string) { s.copies[id] = mirrorstate.Status{Epoch: 8} }, true},
		"its assignment":       {func(s *Supervisor, id string) { s.assigned[id] = release }, true},
		"an unknown status":    {func(s *Supervisor, _ string) { s.copies = nil }, true},
		"another's status":     {func(s *Supervisor, _ string) { s.copies["other"] = mirrorstate.Status{Blank: true} }, false},
		"another's assignment": {func(s *Supervisor, _ string) { s.assigned["other"] = release }, false},
	} {
		s := newIdleSupervisor(t)
		m := addMount(s, mirrorstate.Status{Epoch: 7})
		s.assigned = map[string]storage.NodeMirror{}
		s.syncMounts(t.Context(), true)
		received(m.wake.C())
		m.setIdle(idleState{at: time.Now().Add(time.Hour)})

		tt.change(s, m.id)
		s.syncMounts(t.Context(), true)
		if got := received(m.wake.C()); got != tt.want {
			t.Errorf("after a change of %s, woken is %t, want %t", name, got, tt.want)
		}
	}
}
