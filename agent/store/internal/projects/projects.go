// Package projects protects a Compose project: its running operation, its placement, its networks, and
// the isolation of its previews.
package projects

import (
	"maps"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/agent/store/internal/describe"
	"github.com/skein-dev/skein/agent/store/internal/reject"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/consensus/state"
)

// Rules checks the writes that concern a project.
type Rules struct {
	Rows   func() *state.Store
	Ranges networking.Ranges

	Network Network
}

// Network resolves Ingresses; see package network.
type Network interface {
	Resolver(set []manifest.Manifest) *sites.Resolver
}

// CheckOperations rejects a set that would interfere with the operation of a Compose project. It is the
// last check before the commit, because an operation may begin while a webhook is called.
func (ru *Rules) CheckOperations(set *request.Set) error {
	if set.DryRun || set.By.InOperation || set.By.Exempt(request.RuleOperations) {
		return nil
	}

	for _, w := range set.Writes {
		if !w.Dirty {
			continue
		}
		op := projectop.Of(ru.Rows(), w.Key.Namespace)
		if op.Running() && ru.interferes(w, op) {
			return busy(w.Key, op)
		}
	}
	return nil
}

// CheckOperation returns the error that a user's change of an object would get because of its project's
// operation. It is for changes outside the store, such as those of the files in a claim.
func (ru *Rules) CheckOperation(key state.Key) error {
	op := projectop.Of(ru.Rows(), key.Namespace)
	row, exists := ru.Rows().Get(key)
	if !exists || !op.Running() {
		return nil
	}

	obj, err := object.DecodeAny(row)
	if err != nil || !op.Covers(ru.Rows(), obj) {
		return err
	}
	return busy(key, op)
}

func busy(key state.Key, op *projectop.Operation) error {
	return reject.Errorf(reject.Busy, op.Hint(), "cannot change %s/%s, because %s%s", describe.Singular(key), key.Name, op.Reason(), reject.NothingChanged)
}

func (ru *Rules) interferes(w *request.Write, op *projectop.Operation) bool {
	preparing := op.IsTrial && !op.Closed
	switch {
	case w.By.Source == request.FromRestore && preparing:
		return false // the trial waits for the restore
	case w.Delete != nil:
		return op.Covers(ru.Rows(), w.Result.Object) && !unblocks(w.Before, op)
	case w.Old == nil:
		return op.Covers(ru.Rows(), w.Next)
	case finalizes(w.Old, w.Next):
		return false
	}
	return op.Covers(ru.Rows(), w.Old) || op.Covers(ru.Rows(), w.Next)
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

// CheckClosure rejects a new Pod or debug container whose work the trial of a release may undo.
// Another Pod on the project's claims waits in the scheduler instead, unless it names a node. A one-off
// Pod of the project cannot wait, because its version may not match the data afterwards. Unlike
// CheckOperations, this also applies to a stuck trial.
func (ru *Rules) CheckClosure(w *request.Write) error {
	pod := w.Next.(*corev1.Pod)
	old, exists := w.Old.(*corev1.Pod)
	canWait := pod.Spec.NodeName == "" && !projectop.IsMember(pod)

	var trial *projectop.Operation
	switch {
	case exists && len(pod.Spec.EphemeralContainers) > len(old.Spec.EphemeralContainers):
		trial = projectop.Enclosing(ru.Rows(), old)
	case w.Before == nil && !canWait:
		trial = projectop.Excluding(ru.Rows(), pod)
	}
	if trial == nil {
		return nil
	}
	if trial.Running() {
		return busy(w.Key, trial)
	}
	return reject.Errorf(reject.Refused, trial.Hint(), "%s%s", trial.Reason(), reject.NothingChanged)
}
