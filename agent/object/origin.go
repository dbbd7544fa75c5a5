package object

import (
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/consensus/state"
)

// OriginKey returns the key of the cluster's Origin.
func OriginKey() state.Key {
	return state.Key{Kind: cluster.KindOrigin, Name: cluster.OriginName}
}

// OriginOf returns the cluster's Origin and the version of its row. If none is stored, it returns an
// empty Origin without a UID, and 0.
func OriginOf(store Getter) (*cluster.Origin, uint64, error) {
	row, ok := store.Get(OriginKey())
	if !ok {
		return &cluster.Origin{ObjectMeta: metav1.ObjectMeta{Name: cluster.OriginName}}, 0, nil
	}
	origin, err := Decode[cluster.Origin](row)
	return origin, row.Version, err
}

// PausedBackupsText reports that a restore has paused the volume backups of a namespace.
func PausedBackupsText(namespace string) string {
	return fmt.Sprintf("the volume backups of namespace %s are paused after a restore (if this cluster replaces the original, run %q)",
		namespace, cluster.ResumeVolumesCommand(namespace))
}
