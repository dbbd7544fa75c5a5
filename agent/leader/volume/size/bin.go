package size

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/bytesize"
)

// worthwhile is the part of a disk, one in so many, that the data of a deleted claim must hold to go before
// its time: less makes no room, and is lost for nothing.
const worthwhile = 1000

// goesFirst returns the volume of a deleted claim that has to make room now: the one that was
// deleted first and holds enough. One goes after the other, as that may be enough.
func (d *disk) goesFirst(bin []*corev1.PersistentVolume) (first *corev1.PersistentVolume) {
	if d.share() < storage.EvictDeletedPercent {
		return nil
	}
	for _, v := range bin {
		u := d.used[v.Spec.CSI.VolumeHandle]
		switch {
		case u == nil || !u.GetDeleted(): // a Pod has it still, or its node has removed it
		case v.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain: // until a person says so
		case v.DeletionTimestamp != nil:
			return nil // it is about to go
		case u.GetBytes() < d.usage.GetDiskBytes()/worthwhile:
		case first == nil || deletedBefore(v, first):
			first = v
		}
	}
	return first
}

// gone tells whether the node of a volume whose data was to go has it no longer.
func (d *disk) gone(v *corev1.PersistentVolume) bool {
	id := v.Spec.CSI.VolumeHandle
	return d.ending[id] && d.usage.GetDiskBytes() > 0 && d.used[id] == nil
}

func deletedBefore(v, other *corev1.PersistentVolume) bool {
	a, _ := storage.KeptUntil(v)
	b, _ := storage.KeptUntil(other)
	return a.Before(b)
}

func (d *disk) whyRemoved(node string, v *corev1.PersistentVolume) string {
	until, _ := storage.KeptUntil(v)
	return fmt.Sprintf("the disk of %s is %d%% full: the data of the deleted persistentvolumeclaim %s/%s goes before %s, and makes room for %s",
		node, d.share(), v.Spec.ClaimRef.Namespace, v.Spec.ClaimRef.Name, until.UTC().Format("2006-01-02"), bytesize.Binary(d.used[v.Spec.CSI.VolumeHandle].GetBytes()))
}

// most is the volume that holds the most of a disk, if that is worth a word.
func (d *disk) most() (id string) {
	var most int64
	for _, u := range d.usage.GetVolumes() {
		if b := u.GetBytes(); !u.GetDeleted() && (b > most || b == most && u.GetId() < id) {
			id, most = u.GetId(), b
		}
	}
	if 10*most < d.usage.GetDiskBytes() {
		return ""
	}
	return id
}
