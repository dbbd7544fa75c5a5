package objecttest

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

// VolumeState returns the given state as that of a volume.
func VolumeState(v *corev1.PersistentVolume, s storage.VolumeState) *storage.VolumeState {
	s.ObjectMeta = storage.NewVolumeState(v).ObjectMeta
	s.VolumeUID = v.UID
	return &s
}
