package backup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skein-dev/skein/runtime/disk"
	"github.com/skein-dev/skein/runtime/volume/replication"
)

const (
	// replicaTimeout limits the wait for a replica that is being updated or read.
	replicaTimeout = 5 * time.Minute
	replicaPoll    = 250 * time.Millisecond
	// statBlockSize is the unit of st_blocks in bytes, regardless of the file system's block size.
	statBlockSize = 512
)

// Replicas reads this node's replicas directly. They are not updated until use returns.
func (v *diskVolumes) Replicas(
	ctx context.Context, volumes []replication.Member, use func(context.Context, []Snapshot) error,
) error {
	// use must not run twice, even if it fails with replication.ErrBusy.
	started := false
	start := func(ctx context.Context, snapshots []Snapshot) error {
		started = true
		return use(ctx, snapshots)
	}

	deadline := time.Now().Add(replicaTimeout)
	for {
		err := readReplicas(ctx, v.store.ReplicaStore, volumes, nil, start)
		busy := !started && errors.Is(err, replication.ErrBusy)
		if !busy || time.Now().After(deadline) {
			return err
		}

		select {
		case <-time.After(replicaPoll):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// readReplicas calls use while holding the replicas of all the volumes open for reading. They must
// be of the requested generations and of one point in time.
//
// A replica is held only during a callback, so readReplicas recurses once per volume. held has the
// replicas that the outer calls hold.
func readReplicas(
	ctx context.Context, store *replication.Store, volumes []replication.Member, held []Snapshot,
	use func(context.Context, []Snapshot) error,
) error {
	if len(volumes) == 0 {
		return use(ctx, held)
	}

	volume := volumes[0]
	return store.Read(ctx, volume.ID, func(ctx context.Context, dir string, replica replication.Replica) error {
		if replica.Generation != volume.Generation {
			return fmt.Errorf("the replica of volume %s has generation %d, not %d",
				volume.ID, replica.Generation, volume.Generation)
		}
		if replica.Damaged > 0 {
			return fmt.Errorf("the replica of volume %s has %d damaged files", volume.ID, replica.Damaged)
		}
		if len(held) > 0 && !replica.At.Equal(held[0].At) {
			return errors.New("the replicas of the group are from different points in time")
		}

		allocated, err := allocatedBytes(dir) // replica.Bytes includes holes
		if err != nil {
			return err
		}

		snapshot := Snapshot{Dir: dir, At: replica.At, Bytes: min(replica.Bytes, allocated)}
		return readReplicas(ctx, store, volumes[1:], append(held, snapshot), use)
	})
}

// allocatedBytes returns the disk space that a directory tree occupies.
func allocatedBytes(dir string) (int64, error) {
	var total int64
	err := disk.Walk(dir, func(entry *disk.Entry) error {
		total += entry.Stat.Blocks * statBlockSize
		return nil
	})
	return total, err
}
