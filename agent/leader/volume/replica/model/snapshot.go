package model

import (
	"slices"

	"github.com/skein-dev/skein/agent/object/storage"
)

// HasData reports whether a mirrored volume has a file system.
func (v *Volume) HasData() bool { return v.State.Mirror != nil && v.State.Mirror.Formatted }

// CountSnapshots returns the number of snapshots that take up room in a volume's copies.
func (v *Volume) CountSnapshots() int {
	count := 0
	for _, snapshot := range v.State.Mirror.Snapshots {
		if snapshot.Phase != storage.SnapshotDeleted && snapshot.Reason != storage.SnapshotRetired {
			count++
		}
	}
	return count
}

// PendingSnapshot returns the snapshot that a volume's primary has been asked to take, or nil.
func (v *Volume) PendingSnapshot() *storage.Snapshot {
	snapshots := v.State.Mirror.Snapshots
	for i := range snapshots {
		if snapshots[i].Phase == storage.SnapshotPending {
			return &snapshots[i]
		}
	}
	return nil
}

// NodeCut returns the request for a volume's primary, or the zero value.
func (v *Volume) NodeCut() storage.NodeCut {
	if pending := v.PendingSnapshot(); pending != nil {
		return storage.NodeCut{ID: pending.ID, Epoch: pending.Epoch, Joint: pending.Joint}
	}
	return storage.NodeCut{}
}

// PreparesRevert reports whether a volume has a revert that has not started to write.
func (v *Volume) PreparesRevert() bool {
	return v.State.Reverting() && v.State.Mirror.Revert.Phase != storage.RevertWriting
}

// RevertNeeds reports whether a revert of the volume is in progress and depends on a snapshot.
func (v *Volume) RevertNeeds(id string) bool {
	revert := v.State.Mirror.Revert
	return revert != nil && (revert.Target == id || revert.Fallback == id)
}

// CanContinueRevert reports whether the copy on a node could take over a volume's revert, if there
// is one. With the snapshot from before the revert, all volumes can always reach the same side.
func (v *Volume) CanContinueRevert(node string) bool {
	revert := v.State.Mirror.Revert
	switch {
	case revert == nil:
		return true
	case revert.Required:
		return false // the mirrors have copied a state that only the primary can repair
	case revert.Phase != storage.RevertWriting:
		return true
	}

	fallback := v.State.Mirror.Snapshot(revert.Fallback)
	return fallback != nil && slices.Contains(fallback.Nodes, node)
}

// NeedsRevert reports whether a mirrored volume is unusable until its revert has ended.
func (v *Volume) NeedsRevert() bool { return v.State.Reverting() && v.State.Mirror.Revert.Required }

// MovesToRevert reports whether a volume's revert waits for its move to the node with the snapshot.
// No other move can have a target during a revert that a user has requested.
func (v *Volume) MovesToRevert() bool {
	if !v.State.Reverting() || !v.HasMoveTarget() {
		return false
	}
	revert := v.State.Mirror.Revert
	return revert.Phase == storage.RevertStopping && !revert.Required
}

// RevertBlocksMove reports whether a revert keeps a volume on its node.
func (v *Volume) RevertBlocksMove() bool { return v.State.Reverting() && !v.MovesToRevert() }
