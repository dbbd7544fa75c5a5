package reconcile

import (
	"context"
	"log/slog"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// disk is a fake volume store with a leader that reports newer owners.
type disk struct {
	mu       sync.Mutex
	own      map[string]int64
	mounted  bool
	asides   []*skeinv1.VolumeAside
	reported *skeinv1.PlaceVolumesRequest
}

func (d *disk) Owned() (map[string]int64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return maps.Clone(d.own), nil
}

func (d *disk) Mounted(string) (bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mounted, nil
}

func (d *disk) Yield(_ context.Context, id string, _ int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.asides = append(d.asides, &skeinv1.VolumeAside{Volume: id, Generation: d.own[id]})
	delete(d.own, id)
	return nil
}

func (d *disk) Asides(time.Time) ([]*skeinv1.VolumeAside, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.asides, nil
}

func (d *disk) report(_ context.Context, req *skeinv1.PlaceVolumesRequest) (map[string]int64, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.reported = req
	return map[string]int64{"lost": 3, "mine": 1}, nil
}

func TestYieldWaitsForUnmount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &disk{own: map[string]int64{"lost": 2, "mine": 1}, mounted: true}
		synced := make(chan struct{})
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() {
			done <- New(Config{
				Name: "n1", Volumes: d, Store: state.New(), Synced: synced, Report: d.report, Retention: time.Hour, Now: time.Now, Logger: slog.New(slog.DiscardHandler),
			}).Run(ctx)
		}()
		time.Sleep(time.Minute)
		if d.reported != nil {
			t.Error("reported to the leader before the local state had synced")
		}
		close(synced)
		time.Sleep(time.Minute)
		if own, _ := d.Owned(); own["lost"] != 2 {
			t.Errorf("a mounted volume was quarantined: owned = %v", own)
		}
		d.mu.Lock()
		d.mounted = false
		d.mu.Unlock()
		time.Sleep(3 * time.Second)
		if own, _ := d.Owned(); len(own) != 1 || own["mine"] != 1 {
			t.Errorf("after the unmount: owned = %v, want only mine", own)
		}
		if got := d.reported.GetAsides(); len(got) != 1 || got[0].GetVolume() != "lost" {
			t.Errorf("reported quarantined data = %v, want the lost volume", got)
		}
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
