package rollouts

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"connectrpc.com/connect/v2"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// handler implements RolloutService.
type handler struct {
	*Server
	skeinv1connect.UnimplementedRolloutServiceHandler
}

// RolloutStatus returns a one-line summary of a rollout.
func (r *handler) RolloutStatus(ctx context.Context, req *skeinv1.RolloutStatusRequest) (*skeinv1.RolloutStatusResponse, error) {
	age, err := r.Freshness(ctx)
	if err != nil {
		return nil, err
	}
	if row, _, err := r.Row(req.GetObject()); err == nil {
		if set, err := decodeSet(row); err != nil || set != nil {
			return &skeinv1.RolloutStatusResponse{Text: setStatusText(set), AgeMs: age.Milliseconds()}, err
		}
	}
	_, rollout, err := r.rollout(req.GetObject())
	if err != nil {
		return nil, err
	}
	return &skeinv1.RolloutStatusResponse{Text: apps.RolloutText(rollout.Deployment), AgeMs: age.Milliseconds()}, nil
}

// RolloutHistory lists the revisions of a workload or describes one. For a CronJob it lists the
// runs.
func (r *handler) RolloutHistory(ctx context.Context, req *skeinv1.RolloutHistoryRequest) (*skeinv1.RolloutHistoryResponse, error) {
	age, err := r.Freshness(ctx)
	if err != nil {
		return nil, err
	}
	if row, kind, err := r.Row(req.GetObject()); err == nil && kind.Runs != nil {
		table, err := r.runs(row)
		return &skeinv1.RolloutHistoryResponse{Table: table, AgeMs: age.Milliseconds()}, err
	}
	if row, _, err := r.Row(req.GetObject()); err == nil {
		if set, err := decodeSet(row); err != nil || set != nil {
			return r.setHistoryResponse(row, req.GetRevision(), age)
		}
	}
	row, rollout, err := r.rollout(req.GetObject())
	if err != nil {
		return nil, err
	}
	out := &skeinv1.RolloutHistoryResponse{AgeMs: age.Milliseconds()}
	if req.GetRevision() == 0 {
		out.Table = rollout.History()
		return out, nil
	}
	rev, err := revisionByNumber(rollout, req.GetRevision())
	if err != nil {
		return nil, err
	}
	revRow, _, err := r.Row(&skeinv1.ObjectRef{Kind: "revision", Namespace: row.Key.Namespace, Name: rev.Name})
	if err != nil {
		return nil, err
	}
	out.Text, err = r.describe(revRow)
	return out, err
}

// rollout reads a Deployment and its revisions.
func (s *Server) rollout(ref *skeinv1.ObjectRef) (*state.Row, *object.Rollout, error) {
	row, _, err := s.Row(ref)
	if err != nil {
		return nil, nil, err
	}
	obj, err := object.DecodeAny(row)
	if err != nil {
		return nil, nil, err
	}
	rollout, err := s.rolloutIn(obj)
	return row, rollout, err
}

func (s *Server) rolloutIn(obj object.Object) (*object.Rollout, error) {
	d, ok := obj.(*appsv1.Deployment)
	if !ok {
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, "specify a Deployment, as in deploy/NAME", "a %s does not support rollouts", object.KindOf(obj).Singular)
	}
	return s.RolloutOf(d)
}

// RolloutOf returns a Deployment with its revisions.
func (s *Server) RolloutOf(d *appsv1.Deployment) (*object.Rollout, error) {
	return object.NewRollout(d, s.Cfg.Consensus.Store().List(object.KindRevision, d.Namespace, object.OwnerIndex(string(d.UID))))
}

func revisionByNumber(rollout *object.Rollout, n int64) (*object.Revision, error) {
	if rev := rollout.Numbered(n); rev != nil {
		return rev, nil
	}
	var known []string
	for _, rev := range rollout.Revisions {
		known = append(known, fmt.Sprint(rev.Spec.Number))
	}
	hint := "the Deployment has no revisions yet"
	if len(known) > 0 {
		hint = "available revisions: " + strings.Join(known, ", ")
	}
	return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, hint, "deployment %q has no revision %d; nothing was changed", rollout.Deployment.Name, n)
}

// ChangeRollout only edits the Deployment, as a user could by hand. The leader's controller then
// carries out the change.
func (r *handler) ChangeRollout(ctx context.Context, req *skeinv1.ChangeRolloutRequest) (*skeinv1.ChangeRolloutResponse, error) {
	dry := req.GetDryRun() != nil
	if dry {
		req = req.GetDryRun()
	}
	ref, kind, err := r.Resolve(req.GetObject())
	if err != nil {
		return nil, err
	}
	out := &skeinv1.ChangeRolloutResponse{}
	edit := func(live object.Object) (_ object.Object, err error) {
		if apps.RevisedTemplate(live) != nil {
			out.Message, err = r.undoSet(live, req)
			return live, err
		}
		rollout, err := r.rolloutIn(live)
		if err != nil {
			return nil, err
		}
		out.Message, err = r.change(rollout, req)
		return rollout.Deployment, err
	}

	key := state.Key{Kind: kind.Name, Namespace: ref.GetNamespace(), Name: ref.GetName()}
	by := r.Writer(ctx)
	if change := req.GetChange(); change == skeinv1.RolloutChange_ROLLOUT_CHANGE_UNDO || change == skeinv1.RolloutChange_ROLLOUT_CHANGE_ABORT {
		by.Name = ownership.AsUndo(by.Name)
		if err := r.checkNotHeld(key.Namespace); err != nil {
			return nil, err
		}

		// During a trial, edit may find nothing to undo, and its error would hide the way to end the trial.
		if err := r.Store.CheckOperation(key); err != nil && !dry {
			return nil, err
		}
	}

	done, err := r.Store.Change(ctx, by, store.Options{DryRun: dry}, store.Change{Key: key, MustExist: true, Edit: edit})
	if err != nil {
		return nil, err
	}
	out.Applied = backend.AppliedOne(done)
	out.Warnings = done.Warnings
	return out, nil
}

// checkNotHeld refuses an undo in a held project, whose earlier revisions may be older than its data.
func (r *handler) checkNotHeld(namespace string) error {
	h, err := object.ReadHistory(r.Cfg.Consensus.Store(), object.ProjectHistoryKey(namespace))
	if err != nil || h.Hold == nil {
		return err
	}
	return backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, release.ApplyAdvice(namespace),
		"%s is held, because it may be older than its data; nothing was changed", h.Subject())
}

// change applies the requested change to the Deployment and returns a description of it.
func (r *handler) change(rollout *object.Rollout, req *skeinv1.ChangeRolloutRequest) (string, error) {
	d := rollout.Deployment
	if d.DeletionTimestamp != nil {
		return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "", "deployment %q is being deleted; nothing was changed", d.Name)
	}
	switch req.GetChange() {
	case skeinv1.RolloutChange_ROLLOUT_CHANGE_UNDO:
		return r.undo(rollout, req.GetToRevision())
	case skeinv1.RolloutChange_ROLLOUT_CHANGE_ABORT:
		return r.abort(rollout)
	case skeinv1.RolloutChange_ROLLOUT_CHANGE_PROMOTE:
		return r.promote(rollout)
	case skeinv1.RolloutChange_ROLLOUT_CHANGE_PAUSE:
		return setPaused(d, true, "paused"), nil
	case skeinv1.RolloutChange_ROLLOUT_CHANGE_RESUME:
		return setPaused(d, false, "resumed"), nil
	case skeinv1.RolloutChange_ROLLOUT_CHANGE_UNSPECIFIED:
	}
	return "", backend.BadRequest("no rollout change was specified")
}

func setPaused(d *appsv1.Deployment, want bool, message string) string {
	if d.Spec.Paused == want {
		if want {
			return "is already paused"
		}
		return "is not paused"
	}
	d.Spec.Paused = want
	d.Generation++
	return message
}

// undo reverts the template to the revision with a number, or to the default target if number is 0.
func (r *handler) undo(rollout *object.Rollout, number int64) (string, error) {
	target := r.deploymentUndoTarget(rollout)
	if number != 0 {
		var err error
		if target, err = revisionByNumber(rollout, number); err != nil {
			return "", err
		}
	}

	name := rollout.Deployment.Name
	if target == nil {
		return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, HistoryHint(rollout),
			"deployment %q has no earlier successful revision; nothing was changed", name)
	}
	if target == rollout.Current() && !isRolledBack(rollout) && r.DesiredHash(rollout.Deployment) == target.Hash() {
		return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, HistoryHint(rollout),
			"revision %d of deployment %q is already running; nothing was changed", target.Spec.Number, name)
	}
	message, err := r.revertTo(rollout.Deployment, target)
	if target.Status.Failure != nil { // allowed, since the cause may have been external
		message += ", which has failed before"
	}
	return message, err
}

// abort cancels the current rollout, or a change that has not started rolling out. It reverts the
// Deployment to the last complete revision, which may be the one that is running.
func (r *handler) abort(rollout *object.Rollout) (string, error) {
	d := rollout.Deployment
	active := running(rollout)
	complete := isComplete(d, active)
	rolledBack := isRolledBack(rollout)
	if apps.Progress(d).Reason == object.ReasonComplete || active == nil || complete && !rolledBack && r.isDesired(rollout, active) {
		return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, r.revertHint(rollout),
			"deployment %q has no rollout in progress; nothing was changed", d.Name)
	}
	if complete || rolledBack {
		_, err := r.revertTo(d, active)
		return fmt.Sprintf("stays at revision %d; later changes were discarded", active.Spec.Number), err
	}
	target := rollout.LastGood()
	if target == nil {
		return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `pause the rollout with "skein rollout pause deploy/`+d.Name+backend.NamespaceFlag(d.Namespace)+"\", or apply another template",
			"deployment %q has no healthy revision to roll back to; nothing was changed", d.Name)
	}
	return r.revertTo(d, target)
}

// running returns the revision that the leader creates Pods from, or nil if there is none yet.
func running(rollout *object.Rollout) *object.Revision {
	if isRolledBack(rollout) || len(rollout.Revisions) == 0 {
		return rollout.Current()
	}
	return rollout.Revisions[0]
}

// isComplete reports whether the rollout of rev has completed: all of the Deployment's Pods were
// available at some point, or the Deployment is scaled to zero and rev has not failed.
func isComplete(d *appsv1.Deployment, rev *object.Revision) bool {
	return rev != nil && (rev.Status.Healthy != nil || rev.Status.Failure == nil && kind.Deref(d.Spec.Replicas) == 0)
}

// isDesired reports whether rev matches the Deployment's template and its current ConfigMaps and
// Secrets. If a ConfigMap or Secret is missing, only the template is compared, because the revision
// keeps its own copy of the missing object.
func (s *Server) isDesired(rollout *object.Rollout, rev *object.Revision) bool {
	desired := s.desired(rollout.Deployment)
	if target := rollout.RollbackTarget; target != nil && target.Wanted == desired.Hash {
		return target.Revision == rev.Name
	}
	template := object.TemplateHash(&rev.Spec.Template)
	return object.RevisionHash(template, rev.Spec.Config) == desired.Hash ||
		len(desired.Missing) > 0 && object.TemplateHash(&rollout.Deployment.Spec.Template) == template
}

// revertTo restores the template of a revision, together with the ConfigMap and Secret contents
// that the revision used.
func (r *handler) revertTo(d *appsv1.Deployment, target *object.Revision) (string, error) {
	template := target.Spec.Template.DeepCopy()
	delete(template.Labels, object.LabelTemplateHash)
	d.Spec.Template = *template
	d.Generation++
	delete(d.Annotations, object.AnnotationRollbackTarget)
	object.SetCause(d, target.Annotations[object.AnnotationCause])
	if desired := r.DesiredHash(d); len(target.Spec.Config) > 0 && desired != target.Hash() {
		text, err := json.Marshal(object.RollbackTarget{Wanted: desired, Revision: target.Name, By: object.ByUndo})
		if err != nil {
			return "", fmt.Errorf("encode rollback target: %w", err)
		}
		if d.Annotations == nil {
			d.Annotations = map[string]string{}
		}
		d.Annotations[object.AnnotationRollbackTarget] = string(text)
	}
	return fmt.Sprintf("back to revision %d", target.Spec.Number), nil
}

// promote lets a canary revision roll out to all Pods.
func (r *handler) promote(rollout *object.Rollout) (string, error) {
	d := rollout.Deployment
	progress := apps.Progress(d)
	reject := func(hint, reason string) (string, error) {
		return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, "deployment %q has no canary to promote: %s; nothing was changed", d.Name, reason)
	}
	switch {
	case d.Annotations[object.AnnotationCanary] == "":
		return reject("annotate the Deployment with "+object.AnnotationCanary+": \"1\" before the next change", "canary rollouts are not enabled")
	case rollout.RollbackTarget != nil:
		return reject(HistoryHint(rollout), "the new revision was rolled back")
	case progress.Reason == object.ReasonComplete:
		return reject(HistoryHint(rollout), "all its Pods already run the newest revision")
	}
	d.Annotations[object.AnnotationPromoted] = r.DesiredHash(d)
	return "promoted", nil
}

// DesiredHash returns the hash of a Deployment's desired revision as the leader computes it: from
// its template and the current contents of the ConfigMaps and Secrets it references.
func (s *Server) DesiredHash(d *appsv1.Deployment) string { return s.desired(d).Hash }

func (s *Server) desired(d *appsv1.Deployment) object.DesiredRevision {
	return object.DesiredRevisionOf(d, s.Cfg.Consensus.Store().Get, object.ContentHash(s.Cfg.Sealer))
}

// HistoryHint returns a hint with the command that lists a Deployment's revisions.
func HistoryHint(rollout *object.Rollout) string {
	d := rollout.Deployment
	return `list its revisions with "skein rollout history deploy/` + d.Name + backend.NamespaceFlag(d.Namespace) + "\""
}
