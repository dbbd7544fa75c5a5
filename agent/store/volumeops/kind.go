package volumeops

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/store/internal/lookup"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// restoredKind returns the kind of volume that restored files must become. That is the kind of the
// volume that they replace, if there is one.
func (m *Manager) restoredKind(inventory *storage.Inventory, claim *corev1.PersistentVolumeClaim, v *RestoredVolume) (object.SavedKind, error) {
	if v.Directory {
		return object.SavedDirectory, nil
	}
	if lookup.HasVolume(m.cfg.Rows(), claim) {
		old := inventory.Volumes[claim.Spec.VolumeName]
		recorded, err := object.VolumeStateOf(m.cfg.Rows(), old)
		if err != nil {
			return "", err
		}

		ownership := storage.OwnershipOf(old)
		ownership.Mirrored = ownership.Mirrored || recorded.AwaitsMirror
		return object.SavedKindOf(ownership), nil
	}

	readers, err := object.ViewReaders(m.cfg.Rows(), object.KeyOf(claim))
	if err != nil || len(readers) > 0 {
		return object.SavedDirectory, err
	}

	kind := kindForNewData(inventory, claim, v)
	if v.Thin && kind == object.SavedReserved {
		kind = object.SavedThin
	}
	return kind, nil
}

// kindForNewData is restoredKind for a claim without a volume. The claim decides if it asks for a
// mirror, and otherwise the backup does.
func kindForNewData(inventory *storage.Inventory, claim *corev1.PersistentVolumeClaim, v *RestoredVolume) object.SavedKind {
	saved, savedClass := object.KindFromBackup(v.Manifest)
	class := claim.Spec.StorageClassName
	namesOtherClass := class != nil && *class != savedClass

	switch requested := kindRequestedBy(inventory, claim); {
	case requested == object.SavedAutomatic:
		return requested
	case saved != "" && (requested == object.SavedDirectory || !namesOtherClass):
		return saved // neither a conversion nor the default class shows in the original claim
	case requested != object.SavedDirectory:
		return requested
	}

	// An automatic class does not show that the original volume was mirrored.
	original := &corev1.PersistentVolumeClaim{Spec: corev1.PersistentVolumeClaimSpec{StorageClassName: &v.Class}}
	if kindRequestedBy(inventory, original) == object.SavedReserved {
		return object.SavedReserved
	}
	return object.SavedDirectory
}

// kindRequestedBy returns the kind of volume that a claim would get.
func kindRequestedBy(inventory *storage.Inventory, claim *corev1.PersistentVolumeClaim) object.SavedKind {
	switch {
	case !inventory.Mirrors(claim):
		return object.SavedDirectory
	case storage.IsAutomatic(inventory.Classes[inventory.ClassOf(claim)]):
		return object.SavedAutomatic
	case claim.Annotations[storage.AnnotationThin] == "true":
		return object.SavedThin
	}
	return object.SavedReserved
}

// planThin records in a restored directory whether its mirrored volume is thin. old is the volume
// that it replaces, or nil. The leader chooses the final size of an automatic volume's device.
func planThin(pv, old *corev1.PersistentVolume, kind object.SavedKind) {
	ownership := storage.OwnershipOf(pv)
	ownership.Thin = kind == object.SavedThin || kind == object.SavedAutomatic
	if kind == object.SavedAutomatic {
		ownership.DeviceSize = max(1, pv.Spec.Capacity.Storage().Value())
		if old != nil {
			ownership.DeviceSize = storage.OwnershipOf(old).DeviceSize
		}
	}
	storage.SetOwnership(pv, ownership)
}

// RestoredKinds returns the kind of volume that BindRestored would now give each of r.Volumes.
func (m *Manager) RestoredKinds(r Restore) ([]object.SavedKind, error) {
	inventory, err := lookup.StorageInventory(m.cfg.Rows(), nil)
	if err != nil {
		return nil, err
	}

	var kinds []object.SavedKind
	for _, v := range r.Volumes {
		claim, _, err := m.claimFor(r.Namespace, &v)
		if err != nil {
			return nil, err
		}
		kind, err := m.restoredKind(inventory, claim, &v)
		if err != nil {
			return nil, err
		}
		kinds = append(kinds, kind)
	}
	return kinds, nil
}

// bindImage makes pv a mirrored volume whose only copy is the staged image on its node, and returns its
// state. The leader adds the mirrors as for any volume that lacks them.
func (m *Manager) bindImage(pv *corev1.PersistentVolume, kind object.SavedKind, size int64) *storage.MirrorState {
	ownership := storage.Ownership{Generation: 1, Mirrored: true, Thin: kind != object.SavedReserved}
	exceedsClaim := size > storage.MirrorSizeFor(pv.Spec.Capacity.Storage().Value())
	if kind == object.SavedAutomatic || exceedsClaim {
		ownership.Thin = true
		ownership.DeviceSize = size
	}
	storage.SetOwnership(pv, ownership)

	var generation uint64
	if m.cfg.Generation != nil {
		generation = m.cfg.Generation()
	}

	primary := mirrorstate.Member{Image: m.cfg.UID(), Node: storage.VolumeNode(pv)}
	record := mirrorstate.New(generation, storage.MirrorSize(pv), primary)
	record.Thin = ownership.Thin
	record.Formatted = true
	return &storage.MirrorState{Record: record, Limited: record.Thin}
}

// MirrorsByDefault reports whether a claim that requests nothing gets a mirror on another node.
func (m *Manager) MirrorsByDefault() (bool, error) {
	inventory, err := lookup.StorageInventory(m.cfg.Rows(), nil)
	if err != nil {
		return false, err
	}
	support, err := lookup.VolumeSupport(m.cfg.Rows())
	if err != nil {
		return false, err
	}

	hasMirrorNodes := len(support.Nodes) >= storage.MinMirrorNodes && support.AutomaticObstacle() == ""
	return hasMirrorNodes && inventory.Automatic(&corev1.PersistentVolumeClaim{}), nil
}
