package volumes

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// backupSource is like object.BackupSource, but also records this cluster's ID.
func (s *Server) backupSource(claim *corev1.PersistentVolumeClaim, volume *corev1.PersistentVolume) (*skeinv1.BackupSource, error) {
	// A restore chooses the kind of volume before it has the projects that need a directory.
	readers, err := object.ViewReaders(s.Cfg.Consensus.Store(), object.KeyOf(claim))
	if err != nil {
		return nil, err
	}
	if len(readers) > 0 {
		claim = claim.DeepCopy()
		metav1.SetMetaDataAnnotation(&claim.ObjectMeta, storage.AnnotationMirrored, "false")
	}

	src, err := object.BackupSource(claim, volume)
	if err != nil {
		return nil, err
	}
	return src, object.SetBackupCluster(src, s.Cfg.Cluster.ID)
}
