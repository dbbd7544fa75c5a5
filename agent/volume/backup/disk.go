package backup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/internal/backup/backupsource"
	"github.com/skein-dev/skein/runtime/volume"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

// diskVolumes implements Volumes on this node's disk.
type diskVolumes struct {
	pods  func() freeze.Pods
	log   *slog.Logger
	store *volume.Store
	local *replication.Store // holds the temporary replicas that serve as snapshots

	mu sync.Mutex // guards reserved
	// reserved has a channel for each volume with a backup in progress, which is closed when that
	// backup ends. The volumes of one backup share their channel.
	reserved map[string]chan struct{}
}

// DiskVolumes returns the Volumes of a store on disk. The pods function is not called until a
// backup runs.
func DiskVolumes(store *volume.Store, pods func() freeze.Pods, log *slog.Logger) Volumes {
	return &diskVolumes{
		pods:     pods,
		log:      log,
		store:    store,
		local:    store.ReplicaStore.Local(),
		reserved: map[string]chan struct{}{},
	}
}

// Snapshot replicates a group of volumes to the local disk, calls use with the replicas, and then
// removes the replicas.
func (v *diskVolumes) Snapshot(
	ctx context.Context, volumes []replication.Member, use func(context.Context, []Snapshot) error,
) (err error) {
	ids := volumeIDs(volumes)
	if err := v.reserve(ctx, ids); err != nil {
		return err
	}
	defer v.release(ids)
	defer func() {
		for _, id := range ids {
			removeErr := v.local.Remove(context.WithoutCancel(ctx), id)
			err = errors.Join(err, removeErr)
		}
	}()

	var unfrozen bool
	err = v.withHooks(ctx, ids, func(freezer replication.Freezer) error {
		unfrozen = freezer == nil
		group := replication.Group{Members: volumes, Freeze: freezer}
		_, err := v.local.ReplicateFrom(ctx, v.store.ReplicaStore, group)
		return err
	})
	if errors.Is(err, replication.ErrFull) {
		return backupsource.ErrNoRoom
	}
	if err != nil {
		return explainRead(err)
	}

	return readReplicas(ctx, v.local, volumes, nil, func(ctx context.Context, snapshots []Snapshot) error {
		for i := range snapshots {
			snapshots[i].Unfrozen = unfrozen
		}
		return use(ctx, snapshots)
	})
}

// Capture runs the Pods' hooks only after the first pass, which lasts as long as the upload.
func (v *diskVolumes) Capture(
	ctx context.Context, volumes []replication.Member, dst []replication.Destination,
) (*replication.Capture, time.Time, error) {
	capture, err := v.store.ReplicaStore.Capture(ctx, volumes, dst)
	if err != nil {
		return capture, time.Time{}, explainRead(err)
	}
	defer capture.Close()

	var at time.Time
	err = v.withHooks(ctx, volumeIDs(volumes), func(freezer replication.Freezer) error {
		var err error
		at, err = capture.Finish(ctx, freezer)
		return err
	})
	return capture, at, explainRead(err)
}

// withHooks is like freeze.Run, but only logs a failure of the after-copy hook.
func (v *diskVolumes) withHooks(ctx context.Context, ids []string, read func(replication.Freezer) error) error {
	hooks, err := freeze.Run(ctx, v.pods(), ids, read)
	if hooks.AfterErr != nil {
		v.log.Warn("hook failed after a backup", "volumes", ids, "err", hooks.AfterErr)
	}
	return err
}

// explainRead rewords the errors from reading a volume that a user can act on.
func explainRead(err error) error {
	switch {
	case errors.Is(err, replication.ErrNoVolume):
		return errors.New("the volume has no data yet, because no Pod has used it")
	case errors.Is(err, replication.ErrNoScratch):
		return scratchError{err: err}
	}
	return err
}

// A scratchError adds a hint to replication.ErrNoScratch.
type scratchError struct {
	err error
}

func (e scratchError) Error() string { return e.err.Error() }

func (e scratchError) Unwrap() error { return e.err }

func (scratchError) Remedy() string {
	return "free some space on the volume's node, or back up when the application writes less"
}

func volumeIDs(volumes []replication.Member) []string {
	ids := make([]string, len(volumes))
	for i, member := range volumes {
		ids[i] = member.ID
	}
	return ids
}

// reserve waits until no other backup uses any of the volumes. A volume has only one local replica,
// so the backup that ends first would remove the replica while the other is still reading it.
func (v *diskVolumes) reserve(ctx context.Context, ids []string) error {
	for {
		released, ok := v.tryReserve(ids)
		if ok {
			return nil
		}

		select {
		case <-released:
		case <-ctx.Done():
			return fmt.Errorf("wait for another backup of the volume: %w", context.Cause(ctx))
		}
	}
}

// tryReserve reserves all of the volumes or none. If another backup uses one of them, it returns a
// channel that is closed when that backup ends.
func (v *diskVolumes) tryReserve(ids []string) (released <-chan struct{}, ok bool) {
	v.mu.Lock()
	defer v.mu.Unlock()

	for _, id := range ids {
		if other := v.reserved[id]; other != nil {
			return other, false
		}
	}

	done := make(chan struct{})
	for _, id := range ids {
		v.reserved[id] = done
	}
	return nil, true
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
func (v *diskVolumes) Quarantined(
	ctx context.Context, id, name string, use func(context.Context, Snapshot) error,
) error {
	read := func(ctx context.Context, quarantined replication.Quarantined) error {
		at := quarantined.Written
		if at.IsZero() {
			at = quarantined.Since
		}
		return use(ctx, Snapshot{Dir: quarantined.Dir, At: at})
	}
	return v.store.ReplicaStore.ReadQuarantined(ctx, id, name, read)
}

func (v *diskVolumes) Fill(id string, fill func(dir string, room int64) error) error {
	return v.store.Fill(id, fill)
}
