// Package projectop describes the operation that has a Compose project for itself: a trial, or an undo
// with data. It is derived from the project's History. Package store refuses other writes meanwhile.
//
// An ordinary release is no such operation, because it yields to direct writes.
package projectop

import (
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
)

// An Operation is a trial or an undo with data that is in progress.
type Operation struct {
	Project   string
	IsTrial   bool
	Closed    bool // it is a trial whose project has a Closure
	Abortable bool // it is a trial without a verdict
	Stuck     bool // it may not end without a user's help

	claims []string
	data   *release.Data // to which a trial may return; nil before the snapshot
}

// Of returns the operation of the project in a namespace, or nil. A user's undo takes precedence over
// the stuck trial that it ends. The release controller reports rows that cannot be decoded.
func Of(store object.Getter, namespace string) *Operation {
	if undo := undoOf(store, namespace); undo != nil {
		return undo
	}
	return TrialOf(store, namespace)
}

func undoOf(store object.Getter, namespace string) *Operation {
	row, ok := store.Get(object.ProjectHistoryKey(namespace))
	if !ok || !slices.Contains(row.Index, release.IndexUndo) {
		return nil
	}
	h, err := object.Decode[release.History](row)
	if err != nil || !h.Undo.WithData() {
		return nil
	}
	if h.Trial.Active() && h.Trial.Recovery == h.Undo.ID {
		return nil // it is a step of the trial
	}

	op := &Operation{Project: namespace, Stuck: h.Undo.Stuck()}
	for _, saved := range h.Undo.Claims {
		op.claims = append(op.claims, saved.Claim)
	}
	if d := h.Undo.Directories; d != nil { // no claim has the name of a host path
		op.claims = append(op.claims, d.Names...)
	}
	return op
}

// IsMember reports whether an object belongs to the Compose project of its namespace.
func IsMember(obj metav1.Object) bool {
	return obj.GetNamespace() != "" && release.InProject(obj.GetNamespace(), obj.GetLabels())
}

// Running reports whether the operation ends by itself. op may be nil.
func (op *Operation) Running() bool { return op != nil && !op.Stuck }

// HasClaim reports whether the operation may undo the writes to a claim.
func (op *Operation) HasClaim(name string) bool { return slices.Contains(op.claims, name) }

// Reason describes the operation as the cause of a wait or of a refusal.
func (op *Operation) Reason() string {
	switch {
	case !op.IsTrial:
		return "an undo is returning project " + op.Project + " to its earlier data"
	case op.Stuck:
		return "project " + op.Project + " is closed after a trial that cannot be undone"
	}
	return "project " + op.Project + " is in the trial of a release"
}

// Hint returns the way out of a refusal.
func (op *Operation) Hint() string {
	switch {
	case !op.IsTrial:
		return `try again when the undo has ended; "skein status" shows its progress`
	case op.Stuck:
		return `"skein status" shows the cause; applying or undoing a release opens the project`
	case op.Abortable:
		return `try again when the trial has ended; to undo it now, run "skein rollout abort -n ` + op.Project + `"`
	}
	return `try again when the trial has ended; "skein status" shows its progress`
}
