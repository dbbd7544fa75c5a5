package object

import (
	"bytes"
	"encoding/json"
	"errors"
	"reflect"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Getter reads rows. Pass a state.View to read several objects at the same index.
type Getter interface {
	Get(key state.Key) (*state.Row, bool)
}

// VolumeStateOf returns the state of a PersistentVolume, which the caller may modify. The state is
// empty if the leader has recorded nothing. It is never nil, even on error.
func VolumeStateOf(store Getter, v *corev1.PersistentVolume) (*storage.VolumeState, error) {
	return readVolumeState(store, v, Decode)
}

// SharedVolumeState is like VolumeStateOf, but the caller must not modify the result.
func SharedVolumeState(store Getter, v *corev1.PersistentVolume) (*storage.VolumeState, error) {
	return readVolumeState(store, v, Shared)
}

func readVolumeState(store Getter, v *corev1.PersistentVolume, decode func(*state.Row) (*storage.VolumeState, error)) (*storage.VolumeState, error) {
	out := storage.NewVolumeState(v)
	if row, ok := store.Get(state.Key{Kind: KindVolumeState, Name: v.Name}); ok {
		stored, err := decode(row)
		if err != nil {
			return out, err
		}
		if stored.VolumeUID == v.UID {
			return stored, nil
		}
		out.ObjectMeta = stored.ObjectMeta // a write replaces the stale row
	}
	return out, nil
}

// PutVolumeState returns the operations that store the changes to a PersistentVolume and its state.
// Both must have been read from the store, and the operations fail if either row has changed since.
func PutVolumeState(store Getter, v *corev1.PersistentVolume, s *storage.VolumeState) ([]*logv1.Op, error) {
	ops, err := putChanged(store, v, s)
	if len(ops) == 1 && ops[0].GetKey().GetKind() == KindVolumeState {
		ops = append(ops, Check(KeyOf(v), Version(v))) // the state was derived from this version of v
	}
	return ops, err
}

// VolumeGroup returns the PersistentVolumes of v's consistency group, v included, sorted by name.
// It omits members that were deleted or are on another node. The caller must not modify them.
func VolumeGroup(store Getter, v *corev1.PersistentVolume) ([]*corev1.PersistentVolume, error) {
	s, err := SharedVolumeState(store, v)
	if err != nil || len(s.Group) == 0 {
		return []*corev1.PersistentVolume{v}, err
	}
	var group []*corev1.PersistentVolume
	for _, name := range s.Group {
		if name == v.Name {
			group = append(group, v)
			continue
		}
		row, ok := store.Get(state.Key{Kind: KindPersistentVolume, Name: name})
		if !ok {
			continue
		}
		member, err := Shared[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		if _, released := storage.KeptUntil(member); !released && storage.VolumeNode(member) == storage.VolumeNode(v) {
			group = append(group, member)
		}
	}
	return group, nil
}

// VolumeAssignmentOf returns the volumes assigned to a node. It is empty if the leader has assigned
// nothing, and is never nil, even on error. The caller may replace its maps, but must not modify them.
func VolumeAssignmentOf(store Getter, node string) (*storage.VolumeAssignment, error) {
	row, ok := store.Get(state.Key{Kind: KindVolumeAssignment, Name: node})
	if !ok {
		return storage.NewVolumeAssignment(node, ""), nil
	}
	stored, err := Shared[storage.VolumeAssignment](row)
	if err != nil {
		return storage.NewVolumeAssignment(node, ""), err
	}
	return new(*stored), nil
}

// UpdateVolumeAssignment returns the operations that apply a change to a node's VolumeAssignment.
// change must replace the maps instead of modifying them.
// It returns no operations if the node does not exist or nothing changes.
func UpdateVolumeAssignment(store Getter, node string, change func(*storage.VolumeAssignment)) ([]*logv1.Op, error) {
	nodeRow, ok := store.Get(state.Key{Kind: KindNode, Name: node})
	if !ok {
		return nil, nil
	}
	a, err := VolumeAssignmentOf(store, node)
	if err != nil {
		return nil, err
	}

	isNew := Version(a) == 0
	if isNew {
		a = storage.NewVolumeAssignment(node, types.UID(nodeRow.UID))
	}
	change(a)
	if isNew && a.Volumes == nil && len(a.Deleted) == 0 {
		return nil, nil
	}
	return putChanged(store, a)
}

// putChanged returns operations for the objects that differ from their rows.
func putChanged(store Getter, objects ...Object) ([]*logv1.Op, error) {
	var ops []*logv1.Op
	for _, obj := range objects {
		if row, ok := store.Get(KeyOf(obj)); ok {
			stored, err := SharedAny(row)
			if err != nil {
				return nil, err
			}
			if reflect.DeepEqual(stored, obj) {
				continue // the usual case, and faster than encoding
			}

			before, err1 := json.Marshal(stored)
			after, err2 := json.Marshal(obj)
			if err := errors.Join(err1, err2); err != nil {
				return nil, err
			}
			if bytes.Equal(before, after) {
				continue
			}
		}
		op, err := Put(obj, Version(obj))
		if err != nil {
			return nil, err
		}
		ops = append(ops, op)
	}
	return ops, nil
}
