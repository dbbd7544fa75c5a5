package object

import (
	"bytes"
	"encoding/json"
	"errors"

	corev1 "k8s.io/api/core/v1"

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
	out := &storage.VolumeState{VolumeUID: v.UID}
	out.Name = v.Name
	out.UID = "state-" + v.UID
	if row, ok := store.Get(state.Key{Kind: KindVolumeState, Name: v.Name}); ok {
		stored, err := Decode[storage.VolumeState](row)
		if err != nil {
			return out, err
		}
		if stored.VolumeUID == v.UID {
			return stored, nil
		}
		out.ObjectMeta = stored.ObjectMeta // a write replaces the stale row
	}
	return out, out.ReadAnnotations(v)
}

// PutVolumeState returns the operations that store the changes to a PersistentVolume and its state.
// Both must have been read from the store, and the operations fail if either row has changed since.
// format is the cluster's stored format.
func PutVolumeState(store Getter, format uint32, v *corev1.PersistentVolume, s *storage.VolumeState) ([]*logv1.Op, error) {
	if format < storage.FormatVolumeState {
		if err := s.WriteAnnotations(v); err != nil {
			return nil, err
		}
		return putChanged(store, v)
	}
	if err := new(storage.VolumeState).WriteAnnotations(v); err != nil {
		return nil, err
	}
	ops, err := putChanged(store, v, s)
	if len(ops) == 1 && ops[0].GetKey().GetKind() == KindVolumeState {
		ops = append(ops, Check(KeyOf(v), Version(v))) // the state was derived from this version of v
	}
	return ops, err
}

// VolumeGroup returns the PersistentVolumes of v's consistency group, v included, sorted by name.
// It omits members that were deleted or are on another node.
func VolumeGroup(store Getter, v *corev1.PersistentVolume) ([]*corev1.PersistentVolume, error) {
	s, err := VolumeStateOf(store, v)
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
		member, err := Decode[corev1.PersistentVolume](row)
		if err != nil {
			return nil, err
		}
		if _, released := storage.KeptUntil(member); !released && storage.VolumeNode(member) == storage.VolumeNode(v) {
			group = append(group, member)
		}
	}
	return group, nil
}

// VolumeAssignmentOf returns the volumes assigned to a node. The caller may modify the result. It
// is empty if the leader has assigned nothing, and is never nil, even on error.
func VolumeAssignmentOf(store Getter, node string) (*storage.VolumeAssignment, error) {
	a, _, err := readAssignment(store, node)
	return a, err
}

// readAssignment is like VolumeAssignmentOf, but also returns the Node if the assignment was read
// from the Node's annotations.
func readAssignment(store Getter, node string) (*storage.VolumeAssignment, *corev1.Node, error) {
	out := &storage.VolumeAssignment{}
	out.Name = node
	if row, ok := store.Get(state.Key{Kind: KindVolumeAssignment, Name: node}); ok {
		stored, err := Decode[storage.VolumeAssignment](row)
		if err != nil {
			return out, nil, err
		}
		return stored, nil, nil
	}
	row, ok := store.Get(state.Key{Kind: KindNode, Name: node})
	if !ok {
		return out, nil, nil
	}
	n, err := Decode[corev1.Node](row)
	if err != nil {
		return out, nil, err
	}
	out.UID = "volumes-" + n.UID
	return out, n, out.ReadAnnotations(n)
}

// UpdateVolumeAssignment returns the operations that apply a change to a node's VolumeAssignment.
// It returns no operations if the node does not exist or nothing changes.
func UpdateVolumeAssignment(store Getter, format uint32, node string, change func(*storage.VolumeAssignment)) ([]*logv1.Op, error) {
	if _, ok := store.Get(state.Key{Kind: KindNode, Name: node}); !ok {
		return nil, nil
	}
	a, legacy, err := readAssignment(store, node)
	if err != nil {
		return nil, err
	}
	change(a)
	switch {
	case legacy == nil:
		return putChanged(store, a)
	case format < storage.FormatVolumeState:
		if err := a.WriteAnnotations(legacy); err != nil {
			return nil, err
		}
		return putChanged(store, legacy)
	case a.Volumes == nil && len(a.Deleted) == 0 && legacy.Annotations[storage.AnnotationDeletedVolumes] == "":
		return nil, nil
	}
	if err := new(storage.VolumeAssignment).WriteAnnotations(legacy); err != nil {
		return nil, err
	}
	return putChanged(store, a, legacy)
}

// putChanged returns operations for the objects that differ from their rows.
func putChanged(store Getter, objects ...Object) ([]*logv1.Op, error) {
	var ops []*logv1.Op
	for _, obj := range objects {
		if row, ok := store.Get(KeyOf(obj)); ok {
			stored, err := DecodeAny(row)
			if err != nil {
				return nil, err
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
