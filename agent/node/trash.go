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

// keepDeletedVolumes puts volumes whose claims were deleted into the bin, and removes them
// when their time is over, until ctx ends.
func (n *Node) keepDeletedVolumes(ctx context.Context) error {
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
			n.log.Warn("volumes that were deleted stay as they are", "err", err)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-ticker.C:
		}
	}
}

func (n *Node) sweepVolumes(ctx context.Context) error {
	store := n.cfg.Replica.Store()
	assigned, err := object.VolumeAssignmentOf(store, n.cfg.Name)
	if err != nil || len(assigned.Deleted) == 0 {
		return err
	}
	deleted, here := assigned.Deleted, assigned.Volumes
	for _, row := range store.List(object.KindPod, "", object.NodeIndex(n.cfg.Name)) {
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil {
			return err
		}
		if !core.PodFinished(pod) { // as the leader counts them
			maps.DeleteFunc(deleted, func(id string, _ time.Time) bool { return core.UsesVolume(pod, id) })
		}
	}
	now := n.cfg.Now()
	maps.DeleteFunc(deleted, func(id string, until time.Time) bool { // it is being copied, and goes into the bin afterwards
		return now.Before(until) && here[id].Owner == "" && len(here[id].Copies) > 0
	})
	return errors.Join(n.adoptDeleted(ctx, deleted, here), n.cfg.Volumes.Deleted(deleted, now))
}

// adoptDeleted makes volumes of the copies here whose deleted data has moved to this node: no Pod will.
func (n *Node) adoptDeleted(ctx context.Context, deleted map[string]time.Time, here map[string]storage.NodeVolume) error {
	there, err := n.cfg.Volumes.Volumes()
	if err != nil {
		return err
	}
	var errs []error
	for id := range deleted {
		if _, is := there[id]; is {
			continue
		}
		if v, told := here[id]; told && v.Owner == "" && !v.Remove {
			errs = append(errs, n.cfg.Volumes.Adopt(ctx, id, v.Generation, v.Aside))
		}
	}
	return errors.Join(errs...)
}
