// Package txn collects the result of one pass of the volume controller: a transaction, its Events,
// and the time of the next pass.
package txn

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/volume/replica/model"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A Txn is the transaction that a pass builds. Nothing is visible outside the pass before Commit,
// except for the changes to its Memory.
type Txn struct {
	term   *controller.Term
	memory *Memory
	now    time.Time

	ops        []*logv1.Op
	events     []controller.Event // recorded once ops are committed
	removed    map[state.Key]bool // the Pods that ops delete
	nextPassIn time.Duration      // 0 if no step has requested another pass
}

// A Memory holds the problems that earlier passes of the term have seen.
type Memory struct {
	lastWarning map[string]string // by volume ID; see Txn.WarnOnce

	// failingSince records since when a mirror (by image ID) or a conversion (by volume ID) has had
	// a problem.
	failingSince map[string]time.Time
}

// NewMemory returns the memory of a new term.
func NewMemory() *Memory {
	return &Memory{lastWarning: map[string]string{}, failingSince: map[string]time.Time{}}
}

// New returns the empty transaction of a pass that began at now.
func New(term *controller.Term, memory *Memory, now time.Time) *Txn {
	return &Txn{term: term, memory: memory, now: now, removed: map[state.Key]bool{}}
}

// NewUID returns an ID for a new object, image or snapshot.
func (t *Txn) NewUID() string { return t.term.UID() }

// Add adds operations.
func (t *Txn) Add(ops ...*logv1.Op) { t.ops = append(t.ops, ops...) }

// Writes reports whether the transaction already has an operation on a key.
func (t *Txn) Writes(key state.Key) bool {
	return slices.ContainsFunc(t.ops, func(op *logv1.Op) bool {
		written := op.GetKey()
		return written.GetKind() == key.Kind &&
			written.GetNamespace() == key.Namespace &&
			written.GetName() == key.Name
	})
}

// PutObject adds the operation that stores an object. version is 0 for a new object.
func (t *Txn) PutObject(obj object.Object, version uint64) error {
	op, err := object.Put(obj, version)
	if err != nil {
		return err
	}
	t.Add(op)
	return nil
}

// PutVolume adds the operations that store a volume's working copies.
func (t *Txn) PutVolume(v *model.Volume) error {
	v.State.Move = v.Move
	v.State.Replicas = v.Replicas
	if v.Ownership.Mirrored {
		v.State.Replicas = nil // derived from the mirror record
	}
	storage.SetOwnership(v.PV, v.Ownership)

	ops, err := object.PutVolumeState(t.term.Store, v.PV, v.State)
	t.Add(ops...)
	return err
}

// UpdateAssignment adds the operations that change a node's VolumeAssignment.
func (t *Txn) UpdateAssignment(node string, update func(*storage.VolumeAssignment)) error {
	ops, err := object.UpdateVolumeAssignment(t.term.Store, node, update)
	if err != nil {
		return err
	}
	t.Add(ops...)
	return nil
}

// RemovePod adds the operation that deletes a Pod from the store without waiting for its node.
func (t *Txn) RemovePod(pod *cache.Pod) {
	t.Add(object.RemoveAt(t.term.Store, pod.Key, pod.Version, t.term.Now()))
	t.removed[pod.Key] = true
}

// RemovesPod reports whether RemovePod has been called for a Pod.
func (t *Txn) RemovesPod(pod *cache.Pod) bool { return t.removed[pod.Key] }

// DeleteOrphans deletes the objects of a kind for which no owner of the same name exists.
func (t *Txn) DeleteOrphans(kind, ownerKind string) {
	for _, row := range t.term.Store.List(kind, "", "") {
		ownerKey := state.Key{Kind: ownerKind, Name: row.Key.Name}
		if _, exists := t.term.Store.Get(ownerKey); !exists {
			t.Add(object.Remove(row, t.term.Now()))
		}
	}
}

// Event records an event about a volume once the transaction is committed.
func (t *Txn) Event(v *model.Volume, eventType, reason, text string) {
	t.EventAbout(v.Subject(), eventType, reason, text)
}

// EventAbout is like Event, for any subject.
func (t *Txn) EventAbout(subject controller.Subject, eventType, reason, text string) {
	t.events = append(t.events, controller.NewEvent(subject, eventType, reason, text))
}

// WarnOnce records a warning about why a volume cannot fail over or be converted, unless it repeats
// the previous one.
func (t *Txn) WarnOnce(v *model.Volume, reason, text string) {
	if t.memory.lastWarning[v.ID()] == text {
		return
	}
	t.memory.lastWarning[v.ID()] = text
	t.Event(v, corev1.EventTypeWarning, reason, text)
}

// ClearWarning lets WarnOnce repeat its last warning about a volume.
func (t *Txn) ClearWarning(v *model.Volume) { delete(t.memory.lastWarning, v.ID()) }

// TrackFailure records whether a mirror or a conversion has a problem. It returns since when it has
// had one in this term, or the zero time.
func (t *Txn) TrackFailure(id string, failing bool) time.Time {
	if !failing {
		t.ClearFailure(id)
		return time.Time{}
	}

	if t.memory.failingSince[id].IsZero() {
		t.memory.failingSince[id] = t.now
	}
	return t.memory.failingSince[id]
}

// ClearFailure forgets a problem that TrackFailure has recorded.
func (t *Txn) ClearFailure(id string) { delete(t.memory.failingSince, id) }

// RequeueAfter requests another pass within delay.
func (t *Txn) RequeueAfter(delay time.Duration) {
	if t.nextPassIn == 0 || delay < t.nextPassIn {
		t.nextPassIn = delay
	}
}

// NextPassIn returns the shortest delay that a step has requested, or 0 if there is none.
func (t *Txn) NextPassIn() time.Duration { return t.nextPassIn }

// Commit commits the transaction, and then records the events.
func (t *Txn) Commit(ctx context.Context) error {
	if _, err := t.term.Commit(ctx, t.ops); err != nil {
		return err
	}
	t.term.Events.Add(t.events...)
	return nil
}
