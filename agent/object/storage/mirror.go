package storage

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

const (
	// ClassMirrored is the built-in class of mirrored volumes. A StorageClass with this name takes
	// precedence.
	ClassMirrored = "mirrored"
	// MirroredProvisioner makes a StorageClass provision mirrored volumes.
	MirroredProvisioner = "skein.dev/mirrored"
	// MinMirrorNodes is the smallest cluster in which volumes get a mirror. A smaller cluster has
	// one voter, and a volume could not outlive that node.
	MinMirrorNodes = mirrorstate.MinNodes
)

// Mirrors reports whether a new volume for the claim is mirrored. If the class is automatic, that
// also depends on the nodes and on the claim's Pod.
func (s *Inventory) Mirrors(c *corev1.PersistentVolumeClaim) bool {
	name := s.ClassOf(c)
	class := s.Classes[name]
	switch {
	case class == nil:
		return name == ClassMirrored
	case IsAutomatic(class):
		why, _ := DirectoryReason(c)
		return why == ""
	}
	return class.Provisioner == MirroredProvisioner
}

// MirrorSize returns the size of a mirrored volume's block device.
func MirrorSize(v *corev1.PersistentVolume) int64 {
	capacity := v.Spec.Capacity.Storage().Value()
	return MirrorSizeFor(max(capacity, OwnershipOf(v).DeviceSize))
}

// MirrorSizeFor is like MirrorSize, for a capacity in bytes.
func MirrorSizeFor(capacity int64) int64 {
	const unit = 1 << 20
	return min(max((capacity+unit-1)/unit*unit, mirrorstate.MinSize), mirrorstate.MaxSize)
}

// A MirrorState is the part of a VolumeState that describes a mirrored volume.
type MirrorState struct {
	mirrorstate.Record `json:"record"`
	// StaleSince holds when each member that is not in sync left the set, by node. It has no entry
	// for a member that has never been in sync.
	StaleSince map[string]time.Time `json:"staleSince,omitempty"`
	// Failover describes the most recent failover.
	Failover *MirrorFailover `json:"failover,omitempty"`
	// Unreserved is true while the copies occupy only the space of their data: from the deletion of
	// the claim until a new one exists and every member has room. No Pod starts in that time.
	Unreserved bool `json:"unreserved,omitempty"`
	// Limited is the default of IsLimited. It is false for a volume from before release 0.6.0.
	Limited bool `json:"limited,omitempty"`
	// NoRoom is why a volume with a claim is still Unreserved.
	NoRoom string `json:"noRoom,omitempty"`
	// ForcedEpoch is the epoch that the most recent forced failover started. A copy that was in sync
	// in an earlier epoch may have writes that the volume has lost.
	ForcedEpoch uint64 `json:"forcedEpoch,omitempty"`
	// Inherited is how far the record's Generation is ahead of the cluster's, because the volume was
	// adopted with copies that another cluster has written.
	Inherited uint64 `json:"inherited,omitempty"`

	Snapshots []Snapshot `json:"snapshots,omitempty"` // oldest first
	// SnapshotFailure describes the most recent snapshot that could not be taken.
	SnapshotFailure *SnapshotFailure `json:"snapshotFailure,omitempty"`
	// LostSnapshots lists the snapshots that were lost within KeepLostSnapshot, in that order.
	LostSnapshots []LostSnapshot `json:"lostSnapshots,omitempty"`
	// TransferUntil is set while a copy lacks a snapshot that it may yet receive. Until that time, the
	// leader does not remove the last copy that has the snapshot.
	TransferUntil time.Time `json:"transferUntil,omitzero"`
	// UnsafeResync lets resyncs proceed without a snapshot, until all members are in sync.
	UnsafeResync bool `json:"unsafeResync,omitempty"`

	Revert     *Revert       `json:"revert,omitempty"`
	LastRevert *RevertResult `json:"lastRevert,omitempty"`
}

// A MirrorFailover is the replacement of a mirrored volume's primary.
type MirrorFailover struct {
	From  string    `json:"from"`
	To    string    `json:"to"`
	Cause string    `json:"cause"`
	At    time.Time `json:"at"`
	// Forced is true if the new primary was not in sync. The writes after LostAfter were then lost,
	// unless that time is zero, which means unknown.
	Forced    bool      `json:"forced,omitempty"`
	LostAfter time.Time `json:"lostAfter,omitzero"`
}

// LossInFailover describes what a failover to a mirror in sync can lose. It names no time, because a
// slow or full disk delays the write-back.
const LossInFailover = "no flushed write was lost, but the last writes without fsync may be missing"

// Set replaces the record, and notes which members have left the set.
func (s *MirrorState) Set(next mirrorstate.Record, now time.Time) {
	stale := map[string]time.Time{}
	for _, m := range next.Members {
		since, known := s.StaleSince[m.Node]
		switch old := s.Member(m.Image); {
		case m.InSync:
		case old.InSync && s.Formatted:
			stale[m.Node] = now.UTC().Truncate(time.Second)
		case known && old.Image != "":
			stale[m.Node] = since
		}
	}
	s.Record = next
	s.StaleSince = nil // as after decoding, so that an unchanged state compares equal to its row
	if len(stale) > 0 {
		s.StaleSince = stale
	}
}

// Diverged reports whether a copy with the stored record may have writes that the volume with the
// current record has lost. forcedEpoch is described at [MirrorState].
func Diverged(stored, current mirrorstate.Record, forcedEpoch uint64) bool {
	// Epochs are only comparable within a generation.
	earlier := stored.Epoch < forcedEpoch || stored.Generation < current.Generation
	return forcedEpoch != 0 && earlier
}

// A NodeMirror is the part of a VolumeAssignment that describes a copy of a mirrored volume.
type NodeMirror struct {
	Claim  string             `json:"claim"` // namespace/name
	Record mirrorstate.Record `json:"record"`
	// Release is set while a move or a revert needs the primary to stop its Pods and unmount the
	// volume. It is the time of that request.
	Release time.Time `json:"release,omitzero"`
	// Remove tells the node to remove its copy immediately.
	Remove bool `json:"remove,omitempty"`
	// Unreserved is that of the volume's MirrorState.
	Unreserved bool `json:"unreserved,omitempty"`
	// Conversion is set while the volume is converted from or to a directory.
	Conversion NodeConversion `json:"conversion,omitzero"`
	// Images maps the images of the volume's Pods to their digests, which may be empty. A mirror's
	// node pulls and keeps them.
	Images map[string]string `json:"images,omitempty"`

	// ForcedEpoch is that of the volume's MirrorState.
	ForcedEpoch uint64 `json:"forcedEpoch,omitempty"`
	// KeepOverwritten makes a mirror take a snapshot before a scrub overwrites its data, and
	// SafeResync before a resync does.
	KeepOverwritten bool `json:"keepOverwritten,omitempty"`
	SafeResync      bool `json:"safeResync,omitempty"`

	Room mirrorstate.RoomPolicy `json:"room,omitzero"`

	Cut    NodeCut    `json:"cut,omitzero"`
	Revert NodeRevert `json:"revert,omitzero"`
}
