package store

import (
	"context"
	"fmt"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// RestoreOwners gives restored objects their owner references. Restore leaves them out, because
// owners get new UIDs and may be restored later: the garbage collector would delete their
// dependents first. A reference to an owner that does not exist is dropped, so that the object
// stays. Objects that already have owners are not changed.
func (s *Store) RestoreOwners(ctx context.Context, saved []*manifest.Saved) error {
	for _, item := range saved {
		refs := item.Original().GetOwnerReferences()
		if len(refs) == 0 {
			continue
		}
		_, err := s.Commit(ctx, func() (*logv1.Txn, error) {
			row, ok := s.state().Get(item.Key())
			if !ok {
				return &logv1.Txn{}, nil
			}
			op, err := object.EditMeta(row, func(meta metav1.Object) bool {
				if len(meta.GetOwnerReferences()) > 0 {
					return false
				}
				meta.SetOwnerReferences(s.currentOwners(refs, row.Key.Namespace))
				return len(meta.GetOwnerReferences()) > 0
			})
			if op == nil {
				return &logv1.Txn{}, err
			}
			return &logv1.Txn{Ops: []*logv1.Op{op}}, err
		})
		if err != nil {
			return fmt.Errorf("restore the owners of %s: %w", describeKey(item.Key()), err)
		}
	}
	return nil
}

// currentOwners returns refs with the UIDs that the owners have now.
func (s *Store) currentOwners(refs []metav1.OwnerReference, namespace string) (out []metav1.OwnerReference) {
	for _, ref := range refs {
		keys := OwnerKeys(&ref, namespace)
		exists := len(keys) == 0 // a built-in owner, or one of an unknown kind, is kept as it is
		for _, key := range keys {
			if owner, ok := s.state().Get(key); ok && !object.Finalizing(owner) {
				ref.UID, exists = types.UID(owner.UID), true
				break
			}
		}
		if exists {
			out = append(out, ref)
		}
	}
	return out
}
