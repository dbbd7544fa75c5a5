package size

import (
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/text/bytesize"
)

// minEvictDivisor sets the minimum size of retained data that is deleted early: the disk's size
// divided by minEvictDivisor. Deleting less would lose data without freeing useful space.
const minEvictDivisor = 1000

// evict ends the retention of one of a node's released volumes, if the node's disk needs the space.
func evict(tx *transaction, node string, nodeDisk *disk, released []*corev1.PersistentVolume) error {
	pv := nodeDisk.nextEviction(released)
	if pv == nil {
		return nil
	}

	// The message has the original deadline, which ExpireVolume replaces.
	tx.warn(pv, "DeletedDataRemoved", nodeDisk.evictionMessage(node, pv))
	storage.ExpireVolume(pv, tx.now)
	return tx.put(pv, object.Version(pv))
}

// nextEviction returns the released volume to delete now to free up space. It picks the oldest one
// that is large enough. Volumes are deleted one at a time, because one deletion may free enough
// space.
func (d *disk) nextEviction(released []*corev1.PersistentVolume) *corev1.PersistentVolume {
	if d.usedPercent() < storage.EvictDeletedPercent {
		return nil
	}

	minBytes := d.usage.GetDiskBytes() / minEvictDivisor
	var oldest *corev1.PersistentVolume
	for _, pv := range released {
		usage := d.used[pv.Spec.CSI.VolumeHandle]
		if usage == nil || !usage.GetDeleted() {
			continue // already removed by its node, or still mounted
		}
		if storage.Retained(pv) {
			continue // only a user may delete it
		}
		if pv.DeletionTimestamp != nil {
			return nil // a deletion is already in progress
		}
		if usage.GetBytes() < minBytes {
			continue
		}

		if oldest == nil || deletedBefore(pv, oldest) {
			oldest = pv
		}
	}
	return oldest
}

func deletedBefore(pv, other *corev1.PersistentVolume) bool {
	until, _ := storage.KeptUntil(pv)
	otherUntil, _ := storage.KeptUntil(other)
	return until.Before(otherUntil)
}

func (d *disk) evictionMessage(node string, pv *corev1.PersistentVolume) string {
	claim := pv.Spec.ClaimRef
	until, _ := storage.KeptUntil(pv)
	expiry := until.UTC().Format(time.DateOnly)
	freed := bytesize.Binary(d.used[pv.Spec.CSI.VolumeHandle].GetBytes())

	return fmt.Sprintf("the disk of %s is %d%% full: "+
		"removing the data of deleted persistentvolumeclaim %s/%s before its expiry on %s to free %s",
		node, d.usedPercent(), claim.Namespace, claim.Name, expiry, freed)
}
