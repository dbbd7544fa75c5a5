package objecttest

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

// These functions store part of a volume's state in its annotations, as versions with stored
// format 11 do, so that a test needs only one object.

// SetVolumeCopies sets the replicas of a volume.
func SetVolumeCopies(v *corev1.PersistentVolume, copies []storage.VolumeReplica) error {
	return editVolumeState(v, func(s *storage.VolumeState) { s.Replicas = copies })
}

// SetVolumeQuarantined sets the quarantined data that a volume's earlier owners left behind.
func SetVolumeQuarantined(v *corev1.PersistentVolume, quarantined []storage.QuarantinedData) error {
	return editVolumeState(v, func(s *storage.VolumeState) { s.Quarantined = quarantined })
}

// SetVolumeMove records an in-progress move on the volume.
func SetVolumeMove(v *corev1.PersistentVolume, move *storage.VolumeMove) error {
	return editVolumeState(v, func(s *storage.VolumeState) { s.Move = move })
}

func editVolumeState(v *corev1.PersistentVolume, edit func(*storage.VolumeState)) error {
	var s storage.VolumeState
	if err := s.ReadAnnotations(v); err != nil {
		return err
	}
	edit(&s)
	return s.WriteAnnotations(v)
}
