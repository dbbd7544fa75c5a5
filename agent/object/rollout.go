package object

import (
	"cmp"
	"encoding/json"
	"slices"
	"strconv"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// AnnotationCause records the user's reason for changing a Deployment, as in kubectl.
const AnnotationCause = "kubernetes.io/change-cause"

// SetCause sets an object's change cause, or removes it if cause is empty. It reports whether the
// object changed.
func SetCause(obj metav1.Object, cause string) bool {
	annotations := obj.GetAnnotations()
	switch {
	case annotations[AnnotationCause] == cause:
		return false
	case cause == "":
		delete(annotations, AnnotationCause)
		return true
	case annotations == nil:
		annotations = map[string]string{}
	}
	annotations[AnnotationCause] = cause
	obj.SetAnnotations(annotations)
	return true
}

// Reasons why a revision other than the desired one is running. See [RollbackTarget].
const (
	ByRollback = apps.ByRollback
	ByUndo     = apps.ByUndo
)

// A Rollout is a Deployment with its Revisions, newest first.
type Rollout struct {
	Deployment *appsv1.Deployment
	Revisions  []*Revision
	// RollbackTarget identifies the revision that runs instead of the desired one, or is nil.
	RollbackTarget *RollbackTarget
}

// NewRollout decodes a Deployment's Revisions.
func NewRollout(d *appsv1.Deployment, revisions []*state.Row) (*Rollout, error) {
	r := &Rollout{Deployment: d}
	for _, row := range revisions {
		rev, err := Decode[Revision](row)
		if err != nil {
			return nil, err
		}
		r.Revisions = append(r.Revisions, rev)
	}
	slices.SortFunc(r.Revisions, func(a, b *Revision) int { return cmp.Compare(b.Spec.Number, a.Spec.Number) })
	var target RollbackTarget
	if json.Unmarshal([]byte(d.Annotations[AnnotationRollbackTarget]), &target) == nil && r.Named(target.Revision) != nil {
		desired := slices.IndexFunc(r.Revisions, func(rev *Revision) bool { return rev.Hash() == target.Wanted })
		if desired <= 0 || target.By == ByUndo { // otherwise a newer revision supersedes the rollback
			r.RollbackTarget = &target
		}
	}
	return r, nil
}

// Named returns the revision with this name, or nil.
func (r *Rollout) Named(name string) *Revision {
	for _, rev := range r.Revisions {
		if rev.Name == name {
			return rev
		}
	}
	return nil
}

// Numbered returns the revision with this number, or nil.
func (r *Rollout) Numbered(n int64) *Revision {
	for _, rev := range r.Revisions {
		if rev.Spec.Number == n {
			return rev
		}
	}
	return nil
}

// Current returns the revision that is running or rolling out, or nil if there is none yet.
func (r *Rollout) Current() *Revision {
	switch {
	case r.RollbackTarget != nil:
		return r.Named(r.RollbackTarget.Revision)
	case len(r.Revisions) > 0:
		return r.Revisions[0]
	}
	return nil
}

// Desired returns the revision that matches the template, or nil if it has not been created yet.
func (r *Rollout) Desired() *Revision {
	if r.RollbackTarget == nil {
		return r.Current()
	}
	for _, rev := range r.Revisions {
		if rev.Hash() == r.RollbackTarget.Wanted {
			return rev
		}
	}
	return nil
}

// Hazard returns why the current revision has not been rolled back, if that would endanger the data.
func (r *Rollout) Hazard() string {
	current := r.Current()
	if current == nil || current.Status.Failure == nil {
		return ""
	}
	return current.Status.Failure.Hazard
}

// lastRequested returns the revision that the user last requested, by changing the template or by
// an undo. The Deployment's change cause refers to it.
func (r *Rollout) lastRequested() *Revision {
	if r.RollbackTarget != nil && r.RollbackTarget.By == ByUndo {
		return r.Current()
	}
	return r.Desired()
}

// LastGood returns the revision to roll back to: the newest revision that was healthy, or else the
// newest that is not known to have failed. The current revision is never chosen. LastGood returns
// nil if no revision qualifies.
func (r *Rollout) LastGood() *Revision {
	current := r.Current()
	var good *Revision
	for _, rev := range r.Revisions {
		switch {
		case rev == current || rev.Status.Failure != nil:
		case rev.Status.Healthy != nil:
			return rev
		case good == nil:
			good = rev
		}
	}
	return good
}

// State returns a revision's state in a word or two. The reason for a failure is in the revision's
// description.
func (r *Rollout) State(rev *Revision) string {
	switch current := rev == r.Current(); {
	case rev.Status.Failure != nil:
		return "failed"
	case current && r.reason() == ReasonCanary:
		return "canary"
	case current && (rev.Status.Healthy != nil || r.reason() == ReasonComplete):
		return "current"
	case current:
		return "rolling out"
	case rev.Status.Healthy != nil:
		return "healthy"
	default:
		return "replaced"
	}
}

func (r *Rollout) reason() string { return apps.Progress(r.Deployment).Reason }

// History returns the revisions as a table, newest first.
func (r *Rollout) History() *skeinv1.Table {
	out := &skeinv1.Table{Columns: []string{"REVISION", kind.ColumnAge, "IMAGES", "CHANGE-CAUSE", "STATE"}}
	for _, rev := range r.Revisions {
		cause := cmp.Or(rev.Annotations[AnnotationCause], rev.Spec.Template.Annotations[AnnotationCause])
		if rev == r.lastRequested() { // the revision may be reused and still carry an older cause
			cause = cmp.Or(r.Deployment.Annotations[AnnotationCause], cause)
		}
		out.Rows = append(out.Rows, &skeinv1.TableRow{Key: rev.Namespace + "/" + rev.Name, Cells: []string{
			strconv.FormatInt(rev.Spec.Number, 10), kind.Stamp(rev.Applied()),
			kind.Images(&rev.Spec.Template.Spec), kind.OrNone(kind.OneLine(cause)), r.State(rev),
		}})
	}
	return out
}
