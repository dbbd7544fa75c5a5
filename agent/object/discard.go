package object

import (
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// DiscardClaim is what deletes a PersistentVolumeClaim and gives its data up: that is kept for a
// while, and the next claim of the name begins empty.
func DiscardClaim(get func(state.Key) (*state.Row, bool), claim *state.Row, now time.Time) ([]*logv1.Op, error) {
	ops := []*logv1.Op{Delete(claim.Key, claim.Version)}
	c, err := Decode[corev1.PersistentVolumeClaim](claim)
	if err != nil || c.Spec.VolumeName == "" {
		return ops, err
	}
	row, there := get(state.Key{Kind: KindPersistentVolume, Name: c.Spec.VolumeName})
	if !there {
		return ops, nil
	}
	v, err := Decode[corev1.PersistentVolume](row)
	if err != nil {
		return nil, err
	}
	if ref := v.Spec.ClaimRef; ref == nil || ref.Namespace != c.Namespace || ref.Name != c.Name || !storage.IsOwnVolume(v) {
		return ops, nil // it is another's, or nothing of skein's own
	}
	storage.DiscardVolume(v, now.Add(storage.KeepDeleted))
	op, err := Put(v, row.Version)
	return append(ops, op), err
}
