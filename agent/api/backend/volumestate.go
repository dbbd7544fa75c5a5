package backend

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
)

// VolumeState returns the state of a PersistentVolume for use in messages. A state that cannot be
// read is returned as far as it was read; "volume ls" and "status" report the error.
func (s *Server) VolumeState(v *corev1.PersistentVolume) *storage.VolumeState {
	recorded, _ := object.VolumeStateOf(s.Cfg.Consensus.Store(), v)
	return recorded
}
