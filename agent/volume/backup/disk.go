package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/internal/backupsource"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// diskVolumes implements Volumes on this node's disk.
type diskVolumes struct {
	pods  func() freeze.Pods
	log   *slog.Logger
	store *volume.Store
	local *replication.Store

	mu       sync.Mutex
	reserved map[string]chan struct{} // by volume; closed when its backup ends
}

// DiskVolumes returns the Volumes of a store on disk. The pods function is not called until a
// backup runs.
func DiskVolumes(store *volume.Store, pods func() freeze.Pods, log *slog.Logger) Volumes {
	return &diskVolumes{pods: pods, log: log, store: store, local: store.ReplicaStore.Local(), reserved: map[string]chan struct{}{}}
}

// Snapshot replicates a group of volumes to the local disk, calls use with the replicas, and then
// removes the replicas.
func (v *diskVolumes) Snapshot(ctx context.Context, volumes []replication.Member, use func(context.Context, []Snapshot) error) (err error) {
	ids := volumeIDs(volumes)
	if err := v.reserve(ctx, ids); err != nil {
		return err
	}
	defer func() {
		for _, id := range ids {
			err = errors.Join(err, v.local.Remove(context.WithoutCancel(ctx), id))
		}
		v.release(ids)
	}()
	err = v.withHooks(ctx, ids, func(freezer replication.Freezer) error {
		_, err := v.local.ReplicateFrom(ctx, v.store.ReplicaStore, replication.Group{Members: volumes, Freeze: freezer})
		return err
	})
	if errors.Is(err, replication.ErrFull) {
		return backupsource.ErrNoRoom
	}
	if err != nil {
		return explainRead(err)
	}
	return readReplicas(ctx, v.local, volumes, nil, use)
}

// Capture runs the Pods' hooks only after the first pass, which lasts as long as the upload.
func (v *diskVolumes) Capture(ctx context.Context, volumes []replication.Member, dst []replication.Destination) (c *replication.Capture, at time.Time, err error) {
	if c, err = v.store.ReplicaStore.Capture(ctx, volumes, dst); err == nil {
		err = v.withHooks(ctx, volumeIDs(volumes), func(freezer replication.Freezer) (err error) {
			at, err = c.Finish(ctx, freezer)
			return err
		})
	}
	return c, at, explainRead(err)
}

func (v *diskVolumes) withHooks(ctx context.Context, ids []string, read func(replication.Freezer) error) error {
	hooks, err := freeze.Run(ctx, v.pods(), ids, read)
	if hooks.AfterErr != nil {
		v.log.Warn("hook failed after a backup", "volumes", ids, "err", hooks.AfterErr)
	}
	return err
}

func explainRead(err error) error {
	switch {
	case errors.Is(err, replication.ErrNoVolume):
		return errors.New("the volume has no data yet, because no Pod has used it")
	case errors.Is(err, replication.ErrNoScratch):
		return scratchError{err}
	}
	return err
}

// A scratchError adds a hint to replication.ErrNoScratch.
type scratchError struct{ error }

func (e scratchError) Unwrap() error { return e.error }

func (scratchError) Remedy() string {
	return "free some space on the volume's node, or back up when the application writes less"
}

func volumeIDs(volumes []replication.Member) []string {
	ids := make([]string, len(volumes))
	for i, m := range volumes {
		ids[i] = m.ID
	}
	return ids
}

// reserve waits until no other backup uses any of the volumes. A volume has only one local replica,
// so the backup that ends first would remove the replica while the other is still reading it.
func (v *diskVolumes) reserve(ctx context.Context, ids []string) error {
	for {
		v.mu.Lock()
		var busy chan struct{}
		for _, id := range ids {
			busy = cmp.Or(busy, v.reserved[id])
		}
		if busy == nil {
			done := make(chan struct{})
			for _, id := range ids {
				v.reserved[id] = done
			}
			v.mu.Unlock()
			return nil
		}
		v.mu.Unlock()
		select {
		case <-busy:
		case <-ctx.Done():
			return fmt.Errorf("wait for another backup of the volume: %w", context.Cause(ctx))
		}
	}
}

func (v *diskVolumes) release(ids []string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	close(v.reserved[ids[0]])
	for _, id := range ids {
		delete(v.reserved, id)
	}
}

// Quarantined reads quarantined data directly, because nothing writes to it.
func (v *diskVolumes) Quarantined(ctx context.Context, id, name string, use func(context.Context, Snapshot) error) error {
	return v.store.ReplicaStore.ReadQuarantined(ctx, id, name, func(ctx context.Context, a replication.Quarantined) error {
		at := a.Written
		if at.IsZero() {
			at = a.Since
		}
		return use(ctx, Snapshot{Dir: a.Dir, At: at})
	})
}

func (v *diskVolumes) Fill(id string, fill func(dir string, room int64) error) error {
	return v.store.Fill(id, fill)
}
