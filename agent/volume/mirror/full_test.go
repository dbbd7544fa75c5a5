package mirror

import (
	"context"
	"encoding/json"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
	"github.com/skein-dev/skein/internal/signals/notify"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// fakePods answers in the same way for all volumes.
type fakePods struct {
	used     bool
	stopping bool
	grace    time.Duration
}

func (p fakePods) VolumeUsed(context.Context, string) (bool, error)        { return p.used, nil }
func (p fakePods) VolumeInContainer(context.Context, string) (bool, error) { return p.used, nil }
func (p fakePods) VolumeStopping(string) (time.Duration, bool)             { return p.grace, p.stopping }
func (fakePods) VolumeChanged(string)                                      {}

// addMount makes the Supervisor the primary of the volume "v", which is attached in the status's epoch.
func addMount(s *Supervisor, status mirrorstate.Status) *mount {
	m := &mount{supervisor: s, id: "v", wake: notify.New()}
	m.attachedEpoch.Store(status.Epoch)
	s.mounts["v"] = m
	s.assigned = map[string]storage.NodeMirror{"v": {}}
	s.setCopies(map[string]mirrorstate.Status{"v": status})
	return m
}

// recordOperations connects the Supervisor to a mirror process that accepts all operations.
func recordOperations(t *testing.T, s *Supervisor) <-chan process.DeviceOp {
	ends := connectedPair(t)
	client := &client{conn: ends[0], calls: map[uint64]chan process.Event{}}
	s.client = client

	operations := make(chan process.DeviceOp, 10)
	go func() {
		decoder := json.NewDecoder(ends[1])
		for {
			var req process.Request
			if decoder.Decode(&req) != nil {
				return
			}
			operations <- *req.Device
			client.answer(process.Event{ID: req.ID})
		}
	}()
	return operations
}

func TestWaitForRoomIsEnded(t *testing.T) {
	t.Parallel()
	release := func(s *Supervisor) { s.assigned["v"] = storage.NodeMirror{Release: time.Now()} }
	deleteClaim := func(s *Supervisor) { s.deleted = map[string]time.Time{"v": {}} }

	for name, tt := range map[string]struct {
		pods   fakePods
		change func(*Supervisor)
		want   bool
	}{
		"running Pod":             {pods: fakePods{used: true}},
		"no Pod":                  {},
		"within the grace period": {pods: fakePods{used: true, stopping: true, grace: time.Hour}},
		"after the grace period":  {pods: fakePods{used: true, stopping: true, grace: 30 * time.Second}, want: true},
		"move":                    {change: release, want: true},
		"move, Pod still running": {pods: fakePods{used: true}, change: release},
		"deleted claim":           {change: deleteClaim, want: true},
		"shutdown":                {pods: fakePods{used: true}, change: func(s *Supervisor) { s.unmounting = true }, want: true},
		"already unmounted": {change: func(s *Supervisor) {
			release(s)
			s.mounts["v"].attachedEpoch.Store(0)
		}},
		"room again": {change: func(s *Supervisor) {
			release(s)
			s.setCopies(map[string]mirrorstate.Status{"v": {Epoch: 7}})
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newIdleSupervisor(t)
			s.cfg.Pods = tt.pods
			operations := recordOperations(t, s)
			addMount(s, mirrorstate.Status{Epoch: 7, Full: true})
			if tt.change != nil {
				tt.change(s)
			}

			devices, _ := s.fullDevices()
			blockedSince := s.endWaits(t.Context(), devices, nil)
			if len(operations) > 0 {
				t.Fatal("the epoch was ended at once")
			}

			for device, since := range blockedSince {
				blockedSince[device] = since.Add(-time.Minute)
			}
			s.endWaits(t.Context(), devices, blockedSince)
			if ended := len(operations) > 0; ended != tt.want {
				t.Fatalf("the epoch was ended after a minute: got %t, want %t", ended, tt.want)
			}
			if want := (process.DeviceOp{Volume: "v", Epoch: 7, Op: process.OpEnd}); tt.want && <-operations != want {
				t.Errorf("the operation is not %+v", want)
			}
		})
	}
}

func TestSpaceIsFreedOnlyWhileCopyIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newIdleSupervisor(t)
		var calls atomic.Int32
		s.cfg.FreeSpace = func() { calls.Add(1) }
		go s.watchFull(t.Context())

		for _, step := range []struct {
			full bool
			d    time.Duration
			want int32
		}{{false, time.Hour, 0}, {true, time.Second, 1}, {true, freeInterval, 2}, {false, time.Hour, 2}} {
			s.setCopies(map[string]mirrorstate.Status{"mirror": {Full: step.full}})
			time.Sleep(step.d)
			if got := calls.Load(); got != step.want {
				t.Errorf("%+v: got %d calls", step, got)
			}
		}
	})
}

func TestWaitedForRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newIdleSupervisor(t)
		addMount(s, mirrorstate.Status{Epoch: 7, Full: true})
		during := time.Now()
		if !s.WaitedForRoom("v", during) || s.WaitedForRoom("other", during) {
			t.Error("only the full volume must count as waiting")
		}

		cut := process.Cut{ID: "a", Devices: []process.DeviceRef{{Volume: "v", Epoch: 7}}}
		if err := s.takeSnapshot(t.Context(), cut); err == nil || !strings.Contains(err.Error(), "disk is full") {
			t.Errorf("a snapshot returned %v", err)
		}

		time.Sleep(time.Second)
		s.setCopies(map[string]mirrorstate.Status{"v": {Epoch: 7}})
		time.Sleep(time.Second)
		if !s.WaitedForRoom("v", during) || s.WaitedForRoom("v", time.Now()) {
			t.Error("only a time before the end of the wait must count")
		}
	})
}

func TestFullVolumeOfDeletedClaimIsNotMounted(t *testing.T) {
	t.Parallel()
	s := newIdleSupervisor(t)
	s.cfg.Pods = fakePods{}
	operations := recordOperations(t, s)
	m := addMount(s, mirrorstate.Status{Epoch: 7, Full: true, Record: mirrorstate.Record{Formatted: true, Thin: true}})
	s.deleted = map[string]time.Time{"v": {}}

	m.sync(t.Context())
	if len(operations) > 0 || m.isAttached(7) {
		t.Error("the volume's device was requested, or counts as attached")
	}
}
