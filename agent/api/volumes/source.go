package volumes

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// backupSource is like object.BackupSource, but also records this cluster's ID.
func (s *Server) backupSource(claim *corev1.PersistentVolumeClaim, volume *corev1.PersistentVolume) (*skeinv1.BackupSource, error) {
	src, err := object.BackupSource(claim, volume)
	if err != nil {
		return nil, err
	}
	return src, object.SetBackupCluster(src, s.Cfg.Cluster.ID)
}
