package restores

import (
	"context"
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A restored object gets an owner reference in the first transaction after which both it and its
// owner exist. With an earlier reference, the garbage collector would delete the object. With a later
// one, a running operator could find an owner without its claims, and initialize new ones.

// Limits on the existing dependents that one transaction links. RestoreOwners links the rest.
const (
	maxLinks     = 300
	maxLinkBytes = 1 << 20
)

// linkRestored adds owner references to the objects that ops restore, and appends the operations
// that link the existing dependents of those objects.
func (rs *Restorer) linkRestored(ops []*logv1.Op, saved []*manifest.Saved) ([]*logv1.Op, error) {
	position := map[state.Key]int{}
	pending := map[state.Key]types.UID{}
	for i, op := range ops {
		key := state.KeyOf(op.GetKey())
		position[key] = i
		if op.GetPut() != nil && op.GetExpect() == 0 {
			pending[key] = types.UID(op.GetPut().GetUid())
		}
	}
	var claims, others []*manifest.Saved
	for _, item := range saved {
		if i, ok := position[item.Key()]; ok && ops[i].GetPut() != nil {
			linked, err := rs.link(state.RowOf(ops[i].GetPut()), item, pending)
			if err != nil {
				return nil, err
			}
			if linked != nil {
				ops[i].Change = linked.GetChange()
			}
		}
		if pending[item.Key()] == "" {
			continue
		}
		for _, d := range item.Dependents {
			if d.Kind.Name == object.KindPersistentVolumeClaim {
				claims = append(claims, d)
			} else {
				others = append(others, d)
			}
		}
	}
	count := 0
	size := 0
	for _, d := range slices.Concat(claims, others) {
		row, exists := rs.cfg.Rows().Get(d.Key())
		if _, written := position[d.Key()]; written || !exists || count == maxLinks || size+len(row.Body) > maxLinkBytes {
			continue
		}
		op, err := rs.link(row, d, pending)
		if err != nil {
			return nil, err
		}
		if op != nil {
			position[d.Key()] = len(ops)
			ops = append(ops, op)
			count++
			size += len(row.Body)
		}
	}
	return ops, nil
}

// RestoreOwners completes a restore by adding the owner references that Restore has not added. A
// reference to an owner that does not exist is dropped, so that the object stays.
func (rs *Restorer) RestoreOwners(ctx context.Context, saved []*manifest.Saved) error {
	for _, item := range saved {
		if len(item.Original().GetOwnerReferences()) == 0 {
			continue
		}
		err := rs.cfg.Path.Transact(ctx, func() ([]*logv1.Op, error) {
			row, ok := rs.cfg.Rows().Get(item.Key())
			if !ok {
				return nil, nil
			}
			op, err := rs.link(row, item, nil)
			if op == nil {
				return nil, err
			}
			return []*logv1.Op{op}, err
		})
		if err != nil {
			return fmt.Errorf("restore the owners of %s: %w", describe.Key(item.Key()), err)
		}
	}
	return nil
}

// link returns the operation that gives the object in row those of its saved owners that exist or
// are pending, or nil if there is nothing to add. An object that has other owners is not changed.
func (rs *Restorer) link(row *state.Row, item *manifest.Saved, pending map[state.Key]types.UID) (*logv1.Op, error) {
	refs := rs.currentOwners(item, pending)
	if len(refs) == 0 {
		return nil, nil
	}
	return object.EditMeta(row, func(meta metav1.Object) bool {
		current := meta.GetOwnerReferences()
		for _, have := range current {
			if !slices.ContainsFunc(refs, func(ref metav1.OwnerReference) bool { return ref.UID == have.UID }) {
				return false
			}
		}
		meta.SetOwnerReferences(refs)
		return len(refs) > len(current)
	})
}

// currentOwners returns the saved owner references with the UIDs that the owners have now.
func (rs *Restorer) currentOwners(item *manifest.Saved, pending map[state.Key]types.UID) (out []metav1.OwnerReference) {
	for _, ref := range item.Original().GetOwnerReferences() {
		keys := rs.savedOwnerKeys(item, &ref)
		exists := len(keys) == 0 // a built-in owner, or one of an unknown kind, is kept as it is
		for _, key := range keys {
			if uid := pending[key]; uid != "" {
				ref.UID = uid
				exists = true
				break
			}
			if owner, ok := rs.cfg.Rows().Get(key); ok && !object.Finalizing(owner) {
				ref.UID = types.UID(owner.UID)
				exists = true
				break
			}
		}
		if exists {
			out = append(out, ref)
		}
	}
	return out
}

// savedOwnerKeys is like OwnerKeys, but also finds an owner whose definition is not restored yet.
func (rs *Restorer) savedOwnerKeys(item *manifest.Saved, ref *metav1.OwnerReference) []state.Key {
	for _, owner := range item.Owners {
		if owner.Original().GetUID() == ref.UID {
			return []state.Key{owner.Key()}
		}
	}
	return rs.cfg.Owners.OwnerKeys(ref, item.Key().Namespace)
}
