package store

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/internal/storage/mirrorstate"
)

// RestoredKinds returns the kind of volume that BindRestored would now give each of r.Volumes.
func (s *Store) RestoredKinds(r Restore) ([]object.SavedKind, error) {
	inventory, err := s.storageInventory(nil)
	if err != nil {
		return nil, err
	}

	var kinds []object.SavedKind
	for _, v := range r.Volumes {
		claim, _, err := s.claimFor(r.Namespace, &v)
		if err != nil {
			return nil, err
		}
		kind, err := s.restoredKind(inventory, claim, &v)
		if err != nil {
			return nil, err
		}
		kinds = append(kinds, kind)
	}
	return kinds, nil
}

// bindImage makes pv a mirrored volume whose only copy is the staged image on its node, and returns its
// state. The leader adds the mirrors as for any volume that lacks them.
func (s *Store) bindImage(pv *corev1.PersistentVolume, kind object.SavedKind, size int64) *storage.MirrorState {
	ownership := storage.Ownership{Generation: 1, Mirrored: true, Thin: kind != object.SavedReserved}
	exceedsClaim := size > storage.MirrorSizeFor(pv.Spec.Capacity.Storage().Value())
	if kind == object.SavedAutomatic || exceedsClaim {
		ownership.Thin = true
		ownership.DeviceSize = size
	}
	storage.SetOwnership(pv, ownership)

	var generation uint64
	if s.cfg.Generation != nil {
		generation = s.cfg.Generation()
	}

	primary := mirrorstate.Member{Image: s.cfg.UID(), Node: storage.VolumeNode(pv)}
	record := mirrorstate.New(generation, storage.MirrorSize(pv), primary)
	record.Thin = ownership.Thin
	record.Formatted = true
	return &storage.MirrorState{Record: record, Limited: record.Thin}
}
