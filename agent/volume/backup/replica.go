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
)

// Replicas reads this node's replicas directly. They are not updated until use returns.
func (v *diskVolumes) Replicas(ctx context.Context, volumes []replication.Member, use func(context.Context, []Snapshot) error) error {
	for deadline := time.Now().Add(replicaTimeout); ; {
		started := false
		err := readReplicas(ctx, v.store.ReplicaStore, volumes, nil, func(ctx context.Context, held []Snapshot) error {
			started = true
			return use(ctx, held)
		})
		if started || !errors.Is(err, replication.ErrBusy) || time.Now().After(deadline) {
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
func readReplicas(ctx context.Context, store *replication.Store, volumes []replication.Member, held []Snapshot, use func(context.Context, []Snapshot) error) error {
	if len(volumes) == 0 {
		return use(ctx, held)
	}
	m := volumes[0]
	return store.Read(ctx, m.ID, func(ctx context.Context, dir string, c replication.Replica) error {
		switch {
		case c.Generation != m.Generation:
			return fmt.Errorf("the replica of volume %s has generation %d, not %d", m.ID, c.Generation, m.Generation)
		case c.Damaged > 0:
			return fmt.Errorf("the replica of volume %s has %d damaged files", m.ID, c.Damaged)
		case len(held) > 0 && !c.At.Equal(held[0].At):
			return errors.New("the replicas of the group are from different points in time")
		}
		var allocated int64 // c.Bytes includes holes
		if err := disk.Walk(dir, func(e *disk.Entry) error { allocated += e.Stat.Blocks * 512; return nil }); err != nil {
			return err
		}
		return readReplicas(ctx, store, volumes[1:], append(held, Snapshot{Dir: dir, At: c.At, Bytes: min(c.Bytes, allocated)}), use)
	})
}
