package backend

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
)

// FailsOverTo reports whether a failover has made the named quarantined data on a node the volume's
// data. The data stays listed as quarantined until that node has adopted it.
func FailsOverTo(v *corev1.PersistentVolume, node, name string) bool {
	return storage.VolumeNode(v) == node && storage.OwnershipOf(v).Quarantined == name
}
