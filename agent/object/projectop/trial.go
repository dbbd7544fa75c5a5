package projectop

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

// Access to Pods waits while a project has a Closure. Work on its data waits from the trial's first
// phase, in which the trial in turn waits for such work, so the two never overlap.

// TrialOf returns the active trial in a namespace, or nil. A store without Histories has only closed trials.
func TrialOf(store object.Getter, namespace string) *Operation {
	row, closed := store.Get(object.ClosureKey(namespace))
	if !closed && !object.OnTrial(store, namespace) {
		return nil
	}

	op := &Operation{Project: namespace, IsTrial: true, Closed: closed}
	if closed {
		if closure, err := object.Decode[release.Closure](row); err == nil {
			op.claims = closure.Claims
		}
	}

	h, err := object.ReadHistory(store, object.ProjectHistoryKey(namespace))
	if err != nil || !h.Trial.Active() {
		return op
	}
	op.Abortable = h.Trial.Undecided()
	op.Stuck = h.Trial.IsStuck()
	op.claims = h.Trial.AllClaims()
	if previous := h.Numbered(h.Trial.Previous); previous != nil {
		op.data = previous.Data
	}
	return op
}

// Trials returns the active trials in a namespace, or in all if it is empty.
func Trials(store *state.Store, namespace string) (trials []*Operation) {
	for _, row := range store.List(release.KindHistory, namespace, release.IndexTrial) {
		if op := TrialOf(store, row.Key.Namespace); op != nil {
			trials = append(trials, op)
		}
	}
	return trials
}

// RunningTrial returns one of the results of Trials that is not stuck, or nil.
func RunningTrial(store *state.Store, namespace string) *Operation {
	for _, op := range Trials(store, namespace) {
		if !op.Stuck {
			return op
		}
	}
	return nil
}

// TrialOfClaim returns the trial that may undo the writes to a claim, or nil.
func TrialOfClaim(store object.Getter, namespace, claim string) *Operation {
	if op := TrialOf(store, namespace); op != nil && op.HasClaim(claim) {
		return op
	}
	return nil
}

// OnTrial reports whether an object belongs to a project with an active trial.
func OnTrial(store object.Getter, obj metav1.Object) bool {
	return IsMember(obj) && object.OnTrial(store, obj.GetNamespace())
}

// Enclosing returns the trial that has closed the project of an object, or nil.
func Enclosing(store object.Getter, obj metav1.Object) *Operation {
	if !IsMember(obj) {
		return nil
	}
	if op := TrialOf(store, obj.GetNamespace()); op != nil && op.Closed {
		return op
	}
	return nil
}

// Excluding returns the trial that keeps a Pod from starting, or nil. Only the Pods of a closed
// project's workloads may join it or mount its claims.
func Excluding(store object.Getter, pod *corev1.Pod) *Operation {
	if IsMember(pod) && metav1.GetControllerOfNoCopy(pod) != nil {
		return nil
	}
	op := TrialOf(store, pod.Namespace)
	if op == nil || !op.Closed {
		return nil
	}
	if IsMember(pod) || slices.ContainsFunc(core.Claims(pod), op.HasClaim) {
		return op
	}
	return nil
}

// Needs reports whether the trial may return to a snapshot. op may be nil.
func (op *Operation) Needs(snapshot storage.Snapshot) bool {
	if op == nil || op.data == nil {
		return false
	}
	if snapshot.Request != "" && snapshot.Request == op.data.Request { // the release may not have its ID yet
		return true
	}
	return slices.ContainsFunc(op.data.Claims, func(c storage.ReleaseClaim) bool { return c.Snapshot == snapshot.ID })
}
