package model

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// BecomesMirrored reports whether a volume is new and waits for its mirror record, or has restored
// files that are being copied into a mirrored volume.
func (v *Volume) BecomesMirrored() bool {
	if v.Ownership.Mirrored {
		return v.Ownership.New && v.State.Mirror == nil
	}
	return v.State.AwaitsMirror && (v.Move == nil || v.Move.Problem == "")
}

// Unusable reports whether a copy has disqualified itself from becoming the primary.
func Unusable(report storage.MirrorCopy) bool {
	return report.Failed || LostData(report) || report.Restored
}

// LostData reports whether a copy lacks the file system of a formatted volume.
func LostData(report storage.MirrorCopy) bool { return report.Blank && report.Record.Formatted }

// Intact reports whether a copy has a file system that can be used, although it may lack writes.
func Intact(report storage.MirrorCopy) bool {
	_, protected := report.Snapshots.Resync()
	return !report.Blank && !report.Failed && (!report.Partial || protected)
}

// HasMemberOn reports whether a record lists a copy on a node.
func HasMemberOn(record mirrorstate.Record, node string) bool { return record.On(node).Image != "" }

// RestoredCause describes a node whose disk was restored, as the cause of a failover.
func RestoredCause(node string) string {
	return "the disk of node " + node + " was restored to an earlier state"
}

// Reservation returns the disk space of each copy of a mirrored volume.
func (v *Volume) Reservation() int64 {
	switch mirror := v.State.Mirror; {
	case v.Thin():
		return min(v.ThinSpace, storage.MirrorSize(v.PV))
	case mirror == nil:
		return storage.MirrorSize(v.PV)
	case mirror.Unreserved && v.Claim == nil:
		return v.Allocated
	default:
		return mirror.Size
	}
}

// The device of a thin volume may be as large as the disk, so its size says nothing about the space
// that a copy needs. A directory has Ownership.Thin and DeviceSize only while it is converted or
// awaits its mirror. They then describe the volume that it will become.

// Thin reports whether the copies of a volume occupy only the space of their data.
func (v *Volume) Thin() bool {
	if v.State.Mirror != nil {
		return v.State.Mirror.Thin
	}
	return v.Ownership.Thin
}

// SetThin changes a volume's kind. It also updates v.PV, from which storage.MirrorSize reads.
func (v *Volume) SetThin(thin bool, deviceSize int64) {
	v.Ownership.Thin = thin
	v.Ownership.DeviceSize = deviceSize
	storage.SetOwnership(v.PV, v.Ownership)
}

// WithKindOf returns the Ownership of a volume whose record was found on the nodes. After a recovery,
// the store may have forgotten the volume, or a conversion.
func WithKindOf(o storage.Ownership, record mirrorstate.Record, pv *corev1.PersistentVolume) storage.Ownership {
	if o.Thin == record.Thin {
		return o
	}

	o.Thin = record.Thin
	o.DeviceSize = 0
	if record.Thin && record.Size > storage.MirrorSizeFor(pv.Spec.Capacity.Storage().Value()) {
		o.DeviceSize = record.Size
	}
	return o
}
