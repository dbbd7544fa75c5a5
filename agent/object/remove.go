package object

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

const (
	indexFinalizers = "finalizers"
	// IndexFinalizing is the index string of the deleted objects that wait for finalizers.
	IndexFinalizing = "finalizing"
)

// HasFinalizers reports whether the object in a row has finalizers, without decoding it.
func HasFinalizers(row *state.Row) bool { return slices.Contains(row.Index, indexFinalizers) }

// Finalizing reports whether the object in a row is deleted and waits for finalizers.
func Finalizing(row *state.Row) bool { return slices.Contains(row.Index, IndexFinalizing) }

// Remove returns the operation that removes a row. If the object has finalizers, the operation
// marks it as deleted instead, and the write that removes the last finalizer removes the row. If
// the object is already marked, the operation only checks the row's version.
//
// Remove does not wait for anything else. Call it for a Pod only once the Pod may be treated as
// stopped.
func Remove(row *state.Row, now time.Time) *logv1.Op {
	if !HasFinalizers(row) {
		return Delete(row.Key, row.Version)
	}
	op, err := EditMeta(row, func(meta metav1.Object) bool {
		if onlyFinalizersRemain(meta) {
			return false
		}
		if meta.GetDeletionTimestamp() == nil && meta.GetGeneration() > 0 {
			meta.SetGeneration(meta.GetGeneration() + 1)
		}
		if at := meta.GetDeletionTimestamp(); at == nil || at.After(now) {
			meta.SetDeletionTimestamp(&metav1.Time{Time: now.UTC().Truncate(time.Second)})
		}
		meta.SetDeletionGracePeriodSeconds(new(int64))
		if pod, ok := meta.(*corev1.Pod); ok {
			core.SetPodStopped(pod, now)
		}
		return true
	})
	if op == nil || err != nil { // a row that cannot be decoded is kept; its readers report the error
		return Check(row.Key, row.Version)
	}
	return op
}

// RemoveAt is like Remove for a caller that has only the row's key and version.
func RemoveAt(store *state.Store, key state.Key, version uint64, now time.Time) *logv1.Op {
	if row, ok := store.Get(key); ok && row.Version == version {
		return Remove(row, now)
	}
	return Delete(key, version) // the transaction fails with a conflict
}

// Finalized reports whether a deleted object has lost its last finalizer and waits for nothing
// else. The row of such an object must be removed instead of written.
func Finalized(meta metav1.Object) bool {
	return len(meta.GetFinalizers()) == 0 && onlyFinalizersRemain(meta)
}

// onlyFinalizersRemain reports whether Remove has marked the object.
func onlyFinalizersRemain(meta metav1.Object) bool {
	if pod, ok := meta.(*corev1.Pod); ok {
		return core.PodStopped(pod)
	}
	grace := meta.GetDeletionGracePeriodSeconds()
	return meta.GetDeletionTimestamp() != nil && grace != nil && *grace == 0
}

// lifecycleIndexes returns the index strings for the owners and finalizers of an object.
func lifecycleIndexes(meta metav1.Object) []string {
	out := ownerIndexes(meta)
	held := len(meta.GetFinalizers()) > 0
	if held {
		out = append(out, indexFinalizers)
	}
	if held && meta.GetDeletionTimestamp() != nil || onlyFinalizersRemain(meta) {
		out = append(out, IndexFinalizing)
	}
	return out
}

// Meta returns the metadata in a row of any kind, including a kind that this build does not know.
// For a built-in kind, the result is the whole object.
func Meta(row *state.Row) (metav1.Object, error) {
	if _, known := KindsByName[row.Key.Kind]; known {
		return DecodeAny(row)
	}
	var partial metav1.PartialObjectMetadata
	if err := json.Unmarshal(row.Body, &partial); err != nil {
		return nil, fmt.Errorf("decode %s: %w", row.Key, err)
	}
	return &partial.ObjectMeta, nil
}

// EditMeta returns the operation that changes the owners, finalizers or deletion state of a row of
// any kind. It returns nil if edit reports no change.
func EditMeta(row *state.Row, edit func(metav1.Object) (changed bool)) (*logv1.Op, error) {
	meta, err := Meta(row)
	if err != nil {
		return nil, err
	}
	before := lifecycleIndexes(meta)
	if !edit(meta) {
		return nil, nil
	}
	if obj, ok := meta.(Object); ok {
		return Put(obj, row.Version)
	}
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(row.Body, &fields); err != nil {
		return nil, fmt.Errorf("decode %s: %w", row.Key, err)
	}
	if fields["metadata"], err = json.Marshal(meta); err != nil {
		return nil, fmt.Errorf("encode %s: %w", row.Key, err)
	}
	body, err := json.Marshal(fields)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", row.Key, err)
	}
	index := slices.DeleteFunc(slices.Clone(row.Index), func(s string) bool { return slices.Contains(before, s) })
	op := newOp(row.Key, row.Version)
	op.Change = &logv1.Op_Put{Put: &logv1.Object{Key: row.Key.Proto(), Uid: row.UID, Index: append(index, lifecycleIndexes(meta)...), Body: body}}
	return op, nil
}

// Written returns the row that op writes, with the version that op is based on. It returns nil if
// op is not a write.
func Written(op *logv1.Op) *state.Row {
	if op.GetPut() == nil {
		return nil
	}
	row := state.RowOf(op.GetPut())
	row.Version = op.GetExpect()
	return row
}
