package node

import (
	"context"
	"errors"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/storage"
)

// sweepDeletedVolumes moves the volumes of deleted claims to the trash and removes them when their
// retention expires. It runs until ctx is done.
func (n *Node) sweepDeletedVolumes(ctx context.Context) error {
	if n.cfg.Volumes == nil {
		return nil
	}
	select {
	case <-ctx.Done():
		return nil
	case <-n.cfg.Replica.SyncedC():
	}
	ticker := time.NewTicker(resync)
	defer ticker.Stop()
	for {
		if err := n.sweepVolumes(ctx); err != nil {
			n.log.Warn("cannot clean up deleted volumes", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

func (n *Node) sweepVolumes(ctx context.Context) error {
	assigned, err := object.VolumeAssignmentOf(n.cfg.Replica.Store(), n.cfg.Name)
	if err != nil {
		return err
	}
	return errors.Join(n.recoverUndeleted(ctx, assigned), n.trashDeleted(ctx, assigned))
}

// recoverUndeleted takes the volumes out of the trash that have a claim again, so that backups find them
// before a Pod mounts them.
func (n *Node) recoverUndeleted(ctx context.Context, assigned *storage.VolumeAssignment) error {
	if len(assigned.Volumes) == 0 {
		return nil
	}
	inTrash, err := n.cfg.Volumes.Volumes()
	if err != nil {
		return err
	}

	var errs []error
	for id, v := range assigned.Volumes {
		_, isDeleted := assigned.Deleted[id]
		_, isMirrored := assigned.Mirrors[id]
		isOwn := v.Owner == "" && !v.Remove && v.Move == nil
		if inTrash[id] && isOwn && !isDeleted && !isMirrored {
			errs = append(errs, n.cfg.Volumes.Adopt(ctx, id, v.Generation, v.Quarantined))
		}
	}
	return errors.Join(errs...)
}

func (n *Node) trashDeleted(ctx context.Context, assigned *storage.VolumeAssignment) error {
	if len(assigned.Deleted) == 0 {
		return nil
	}

	store := n.cfg.Replica.Store()
	deleted := maps.Clone(assigned.Deleted)
	volumes := assigned.Volumes
	for _, row := range store.List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		pod, err := object.Shared[corev1.Pod](row)
		if err != nil {
			return err
		}
		if !core.PodFinished(pod) { // the same rule as the leader's
			maps.DeleteFunc(deleted, func(id string, _ time.Time) bool { return core.UsesVolume(pod, id) })
		}
	}
	now := n.cfg.Now()
	maps.DeleteFunc(deleted, func(id string, until time.Time) bool { // replication is in progress; trash the volume afterwards
		return now.Before(until) && volumes[id].Owner == "" && len(volumes[id].Replicas) > 0
	})
	return errors.Join(n.adoptDeleted(ctx, deleted, volumes), n.cfg.Volumes.Deleted(deleted, now))
}

// adoptDeleted promotes the local replicas of deleted volumes that have moved to this node. A
// replica is normally promoted when a Pod mounts it, but no Pod will mount a deleted volume.
func (n *Node) adoptDeleted(ctx context.Context, deleted map[string]time.Time, volumes map[string]storage.NodeVolume) error {
	existing, err := n.cfg.Volumes.Volumes()
	if err != nil {
		return err
	}
	var errs []error
	for id := range deleted {
		if _, exists := existing[id]; exists {
			continue
		}
		if v, ok := volumes[id]; ok && v.Owner == "" && !v.Remove {
			errs = append(errs, n.cfg.Volumes.Adopt(ctx, id, v.Generation, v.Quarantined))
		}
	}
	return errors.Join(errs...)
}
