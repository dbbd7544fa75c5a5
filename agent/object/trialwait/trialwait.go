// Package trialwait decides what must wait for the trial of a release.
//
// Access to Pods waits while the project has a Closure. Work on data waits from the trial's first
// phase, in which the trial in turn waits for such work, so the two never overlap.
package trialwait

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/consensus/state"
)

// A Trial is the active trial of a project.
type Trial struct {
	Project string
	Closed  bool // the project has a Closure
	Stuck   bool // the trial may not end without a user's help

	claims []string
	data   *release.Data // to which it may return; nil before the snapshot
}

// Of returns the active trial in a namespace, or nil. A store without Histories has only closed trials.
// The release controller reports rows that cannot be decoded.
func Of(store object.Getter, namespace string) *Trial {
	row, closed := store.Get(object.ClosureKey(namespace))
	if !closed && !object.OnTrial(store, namespace) {
		return nil
	}

	t := &Trial{Project: namespace, Closed: closed}
	if closed {
		if closure, err := object.Decode[release.Closure](row); err == nil {
			t.claims = closure.Claims
		}
	}

	h, err := object.ReadHistory(store, object.ProjectHistoryKey(namespace))
	if err != nil || !h.Trial.Active() {
		return t
	}
	t.Stuck = h.Trial.IsStuck()
	t.claims = h.Trial.Claims
	if previous := h.Numbered(h.Trial.Previous); previous != nil {
		t.data = previous.Data
	}
	return t
}

// In returns the active trials in a namespace, or in all if it is empty.
func In(store *state.Store, namespace string) (trials []*Trial) {
	for _, row := range store.List(release.KindHistory, namespace, release.IndexTrial) {
		if t := Of(store, row.Key.Namespace); t != nil {
			trials = append(trials, t)
		}
	}
	return trials
}

// Running returns one of the results of In that is not stuck, or nil.
func Running(store *state.Store, namespace string) *Trial {
	for _, t := range In(store, namespace) {
		if !t.Stuck {
			return t
		}
	}
	return nil
}

// OfClaim returns the trial that may undo the writes to a claim, or nil.
func OfClaim(store object.Getter, namespace, claim string) *Trial {
	if t := Of(store, namespace); t != nil && t.HasClaim(claim) {
		return t
	}
	return nil
}

// IsMember reports whether an object belongs to the Compose project of its namespace.
func IsMember(obj metav1.Object) bool {
	project := obj.GetLabels()[release.LabelProject]
	return project != "" && project == obj.GetNamespace()
}

// Includes reports whether an object belongs to a project with an active trial.
func Includes(store object.Getter, obj metav1.Object) bool {
	return IsMember(obj) && object.OnTrial(store, obj.GetNamespace())
}

// Enclosing returns the trial that has closed the project of an object, or nil.
func Enclosing(store object.Getter, obj metav1.Object) *Trial {
	if !IsMember(obj) {
		return nil
	}
	if t := Of(store, obj.GetNamespace()); t != nil && t.Closed {
		return t
	}
	return nil
}

// Excluding returns the trial that keeps a Pod from starting, or nil. Only the Pods of a closed
// project's workloads may join it or mount its claims.
func Excluding(store object.Getter, pod *corev1.Pod) *Trial {
	if IsMember(pod) && metav1.GetControllerOfNoCopy(pod) != nil {
		return nil
	}
	t := Of(store, pod.Namespace)
	if t == nil || !t.Closed {
		return nil
	}
	if IsMember(pod) || slices.ContainsFunc(core.Claims(pod), t.HasClaim) {
		return t
	}
	return nil
}

// HasClaim reports whether the trial may undo the writes to a claim.
func (t *Trial) HasClaim(name string) bool { return slices.Contains(t.claims, name) }

// Needs reports whether the trial may return to a snapshot. t may be nil.
func (t *Trial) Needs(snapshot storage.Snapshot) bool {
	if t == nil || t.data == nil {
		return false
	}
	if snapshot.Request != "" && snapshot.Request == t.data.Request { // the release may not have its ID yet
		return true
	}
	return slices.ContainsFunc(t.data.Claims, func(c storage.ReleaseClaim) bool { return c.Snapshot == snapshot.ID })
}

// Reason describes the trial as the cause of a wait or of a refusal.
func (t *Trial) Reason() string {
	if t.Stuck {
		return "project " + t.Project + " is closed after a trial that cannot be undone"
	}
	return "project " + t.Project + " is in the trial of a release"
}

// Hint returns the way out of a refusal.
func (t *Trial) Hint() string {
	if t.Stuck {
		return `"skein status" shows the cause; applying or undoing a release opens the project`
	}
	return `try again when the trial has ended; "skein status" shows its progress`
}
