package object

import (
	"encoding/json"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A SavedKind is the kind of a volume that is backed up or restored.
type SavedKind string

// The kinds of volumes. Backups contain the values of the last two.
const (
	SavedDirectory SavedKind = "directory"
	SavedReserved  SavedKind = "reserved"
	SavedThin      SavedKind = "thin"      // limited by its claim's size
	SavedAutomatic SavedKind = "automatic" // thin, and not limited by its claim's size
)

// SavedKindOf returns the kind of a volume.
func SavedKindOf(o storage.Ownership) SavedKind {
	switch {
	case !o.Mirrored:
		return SavedDirectory
	case !o.Thin:
		return SavedReserved
	case o.DeviceSize == 0:
		return SavedThin
	}
	return SavedAutomatic
}

// A backupManifest is the claim in a backup. The claim of a converted volume does not show its kind.
// That is a field and not an annotation, because older builds reject a claim with an unknown
// annotation, but ignore an unknown field.
type backupManifest struct {
	corev1.PersistentVolumeClaim `json:",inline"`

	VolumeKind SavedKind `json:"volumeKind,omitempty"` // set only for thin copies
	Cluster    string    `json:"cluster,omitempty"`    // the ID of the cluster that created the backup
}

// SetBackupCluster records in a result of BackupSource which cluster creates the backup.
func SetBackupCluster(src *skeinv1.BackupSource, id string) error {
	if len(src.GetManifest()) == 0 {
		return nil
	}
	var stored backupManifest
	if err := json.Unmarshal(src.GetManifest(), &stored); err != nil {
		return err
	}

	stored.Cluster = id
	var err error
	src.Manifest, err = json.Marshal(stored)
	return err
}

// OriginOfBackup returns the cluster and the claim that a backup was created from. cluster is empty
// for a backup of release 0.4.0 or earlier.
func OriginOfBackup(manifest []byte) (cluster string, claim state.Key) {
	var stored backupManifest
	if json.Unmarshal(manifest, &stored) != nil {
		return "", state.Key{}
	}
	return stored.Cluster, KeyOf(&stored.PersistentVolumeClaim)
}

// KindFromBackup returns the kind of the volume in a backup, and the class that its claim had. kind
// is empty unless the volume was thin or automatic.
func KindFromBackup(manifest []byte) (kind SavedKind, class string) {
	var stored backupManifest
	if json.Unmarshal(manifest, &stored) != nil {
		return "", ""
	}
	if stored.VolumeKind != SavedThin && stored.VolumeKind != SavedAutomatic {
		return "", ""
	}

	if name := stored.Spec.StorageClassName; name != nil {
		class = *name
	}
	return stored.VolumeKind, class
}
