package store

import (
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
)

// RestoredDeviceSize returns the device size of the image into which r's node should write the files
// of v. It returns 0 if the node must write a directory.
//
// Only an automatic volume without a size limit qualifies. A backup can be read only once, so its files
// must be certain to fit. The Pods of other mirrored volumes also must not start without a mirror.
func (s *Store) RestoredDeviceSize(r Restore, v RestoredVolume) (int64, error) {
	if !s.knowsClaim(r.Namespace, &v) {
		return 0, nil
	}

	r.Volumes = []RestoredVolume{v}
	kinds, err := s.RestoredKinds(r)
	if err != nil || kinds[0] != object.SavedAutomatic {
		return 0, err
	}

	support, err := s.VolumeSupport()
	if err != nil {
		return 0, err
	}
	node := support.Nodes[r.Node]
	if support.AutomaticObstacle() != "" || node.NoMirrors || node.Quotas || node.Disk == 0 {
		return 0, nil
	}

	claim, _, err := s.claimFor(r.Namespace, &v)
	if err != nil {
		return 0, err
	}
	saved, _ := object.KindFromBackup(v.Manifest)
	classDecides := !s.hasVolume(claim) && saved != object.SavedAutomatic
	if classDecides && r.ChangesClasses {
		return 0, nil // a directory can still become any kind of volume
	}

	requested := claim.Spec.Resources.Requests.Storage().Value()
	return storage.MirrorSizeFor(max(requested, support.DeviceSize(r.Node))), nil
}
