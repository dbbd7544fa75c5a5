package store

import (
	"maps"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/consensus/state"
)

// checkOperations rejects a set that would interfere with the operation of a Compose project. It is the
// last check before the commit, because an operation may begin while a webhook is called.
func (s *Store) checkOperations(set *changeSet) error {
	if set.DryRun || set.by.InOperation || set.by.exempt(ruleOperations) {
		return nil
	}

	for _, w := range set.writes {
		if !w.dirty {
			continue
		}
		op := projectop.Of(s.state(), w.Key.Namespace)
		if op.Running() && s.interferes(w, op) {
			return busy(w.Key, op)
		}
	}
	return nil
}

// CheckOperation returns the error that a user's change of an object would get because of its project's
// operation. It is for changes outside the store, such as those of the files in a claim.
func (s *Store) CheckOperation(key state.Key) error {
	op := projectop.Of(s.state(), key.Namespace)
	row, exists := s.state().Get(key)
	if !exists || !op.Running() {
		return nil
	}

	obj, err := object.DecodeAny(row)
	if err != nil || !op.Covers(s.state(), obj) {
		return err
	}
	return busy(key, op)
}

func busy(key state.Key, op *projectop.Operation) error {
	return errorf(Busy, op.Hint(), "cannot change %s/%s, because %s%s", singular(key), key.Name, op.Reason(), nothingChanged)
}

func (s *Store) interferes(w *write, op *projectop.Operation) bool {
	preparing := op.IsTrial && !op.Closed
	switch {
	case w.by.Source == FromRestore && preparing:
		return false // the trial waits for the restore
	case w.Delete != nil:
		return op.Covers(s.state(), w.result.Object) && !unblocks(w.before, op)
	case w.old == nil:
		return op.Covers(s.state(), w.next)
	case finalizes(w.old, w.next):
		return false
	}
	return op.Covers(s.state(), w.old) || op.Covers(s.state(), w.next)
}

// unblocks reports whether a deletion only removes a Pod for which the operation waits: a one-off Pod, or
// a terminating one once an abort is no way out.
func unblocks(row *state.Row, op *projectop.Operation) bool {
	if row.Key.Kind != object.KindPod {
		return false
	}
	if len(object.OwnerUIDs(row)) == 0 {
		return true
	}
	pod, err := object.Meta(row)
	return err == nil && pod.GetDeletionTimestamp() != nil && !op.Abortable
}

// finalizes reports whether a change removes a finalizer of a terminating object, and keeps its spec and
// its labels.
func finalizes(old, next object.Object) bool {
	removes := old.GetDeletionTimestamp() != nil && len(next.GetFinalizers()) < len(old.GetFinalizers())
	return removes && old.GetGeneration() == next.GetGeneration() && maps.Equal(old.GetLabels(), next.GetLabels())
}
