package size

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/bytesize"
)

// minEvictDivisor sets the minimum size of retained data that is deleted early: the disk's size
// divided by minEvictDivisor. Deleting less would lose data without freeing useful space.
const minEvictDivisor = 1000

// nextEviction returns the released volume to delete now to free up space. It picks the oldest one
// that is large enough. Volumes are deleted one at a time, because one deletion may free enough
// space.
func (d *disk) nextEviction(released []*corev1.PersistentVolume) (first *corev1.PersistentVolume) {
	if d.usedPercent() < storage.EvictDeletedPercent {
		return nil
	}
	for _, v := range released {
		u := d.used[v.Spec.CSI.VolumeHandle]
		switch {
		case u == nil || !u.GetDeleted(): // still mounted, or already removed by its node
		case storage.Retained(v): // only a user may delete it
		case v.DeletionTimestamp != nil:
			return nil // a deletion is already in progress
		case u.GetBytes() < d.usage.GetDiskBytes()/minEvictDivisor:
		case first == nil || deletedBefore(v, first):
			first = v
		}
	}
	return first
}

// removed reports whether a volume's node has deleted the volume's data.
func (d *disk) removed(v *corev1.PersistentVolume) bool {
	id := v.Spec.CSI.VolumeHandle
	return d.deleting[id] && d.usage.GetDiskBytes() > 0 && d.used[id] == nil
}

func deletedBefore(v, other *corev1.PersistentVolume) bool {
	a, _ := storage.KeptUntil(v)
	b, _ := storage.KeptUntil(other)
	return a.Before(b)
}

func (d *disk) evictionMessage(node string, v *corev1.PersistentVolume) string {
	until, _ := storage.KeptUntil(v)
	return fmt.Sprintf("the disk of %s is %d%% full: removing the data of deleted persistentvolumeclaim %s/%s "+
		"before its expiry on %s to free %s",
		node, d.usedPercent(), v.Spec.ClaimRef.Namespace, v.Spec.ClaimRef.Name, until.UTC().Format("2006-01-02"), bytesize.Binary(d.used[v.Spec.CSI.VolumeHandle].GetBytes()))
}

// largest returns the ID of the largest volume on a disk, or "" if that volume uses less than a
// tenth of the disk.
func (d *disk) largest() (id string) {
	var maxBytes int64
	for _, u := range d.usage.GetVolumes() {
		if b := u.GetBytes(); !u.GetDeleted() && (b > maxBytes || b == maxBytes && u.GetId() < id) {
			id = u.GetId()
			maxBytes = b
		}
	}
	if 10*maxBytes < d.usage.GetDiskBytes() {
		return ""
	}
	return id
}
