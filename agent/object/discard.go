package object

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// DiscardClaim returns the operations that delete a PersistentVolumeClaim and discard its data. The
// data is retained for a while, but a new claim with the same name starts empty.
func DiscardClaim(get func(state.Key) (*state.Row, bool), claim *state.Row, now time.Time) ([]*logv1.Op, error) {
	ops := []*logv1.Op{Remove(claim, now)}
	c, err := Decode[corev1.PersistentVolumeClaim](claim)
	if err != nil || c.Spec.VolumeName == "" {
		return ops, err
	}
	row, ok := get(state.Key{Kind: KindPersistentVolume, Name: c.Spec.VolumeName})
	if !ok {
		return ops, nil
	}
	v, err := Decode[corev1.PersistentVolume](row)
	if err != nil {
		return nil, err
	}
	if ref := v.Spec.ClaimRef; ref == nil || ref.Namespace != c.Namespace || ref.Name != c.Name || !storage.IsManaged(v) {
		return ops, nil // bound to another claim, or not managed by skein
	}
	storage.DiscardVolume(v, now.Add(storage.KeepDeleted))
	op, err := Put(v, row.Version)
	return append(ops, op), err
}
