package rollouts

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"connectrpc.com/connect/v2"
	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/manifest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// handler answers the calls of RolloutService.
type handler struct {
	*Server
	skeinv1connect.UnimplementedRolloutServiceHandler
}

// RolloutStatus says in one line how far a rollout is.
func (r *handler) RolloutStatus(ctx context.Context, req *skeinv1.RolloutStatusRequest) (*skeinv1.RolloutStatusResponse, error) {
	if err := backend.Need(ctx, backend.RoleView); err != nil {
		return nil, err
	}
	age, err := r.Freshness(ctx)
	if err != nil {
		return nil, err
	}
	if row, _, err := r.Row(req.GetObject()); err == nil {
		if set, err := revised(row); err != nil || set != nil {
			return &skeinv1.RolloutStatusResponse{Text: revisedText(set), AgeMs: age.Milliseconds()}, err
		}
	}
	_, rollout, err := r.rollout(req.GetObject())
	if err != nil {
		return nil, err
	}
	return &skeinv1.RolloutStatusResponse{Text: apps.RolloutText(rollout.Deployment), AgeMs: age.Milliseconds()}, nil
}

// RolloutHistory lists the revisions of a Deployment, or describes one; of a CronJob, its runs.
func (r *handler) RolloutHistory(ctx context.Context, req *skeinv1.RolloutHistoryRequest) (*skeinv1.RolloutHistoryResponse, error) {
	if err := backend.Need(ctx, backend.RoleView); err != nil {
		return nil, err
	}
	age, err := r.Freshness(ctx)
	if err != nil {
		return nil, err
	}
	if row, kind, err := r.Row(req.GetObject()); err == nil && kind.Runs != nil {
		table, err := r.runs(row)
		return &skeinv1.RolloutHistoryResponse{Table: table, AgeMs: age.Milliseconds()}, err
	}
	if row, _, err := r.Row(req.GetObject()); err == nil {
		if set, err := revised(row); err != nil || set != nil {
			return r.revisedHistory(row, req.GetRevision(), age)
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
	rev, err := numbered(rollout, req.GetRevision())
	if err != nil {
		return nil, err
	}
	one, _, err := r.Row(&skeinv1.ObjectRef{Kind: "revision", Namespace: row.Key.Namespace, Name: rev.Name})
	if err != nil {
		return nil, err
	}
	out.Text, err = r.describe(one)
	return out, err
}

// rollout reads a Deployment and its revisions.
func (s *Server) rollout(ref *skeinv1.ObjectRef) (*state.Row, *object.Rollout, error) {
	row, _, err := s.Row(ref)
	if err != nil {
		return nil, nil, err
	}
	rollout, err := s.rolloutIn(row)
	return row, rollout, err
}

func (s *Server) rolloutIn(row *state.Row) (*object.Rollout, error) {
	if kind, _ := object.KindNamed(row.Key.Kind); kind.Name != object.KindDeployment {
		return nil, backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, "name a Deployment: deploy/NAME", "a %s has no rollout", kind.Singular)
	}
	d, err := object.Decode[appsv1.Deployment](row)
	if err != nil {
		return nil, err
	}
	return s.RolloutOf(d)
}

// RolloutOf gathers a Deployment and its revisions.
func (s *Server) RolloutOf(d *appsv1.Deployment) (*object.Rollout, error) {
	return object.NewRollout(d, s.Cfg.Consensus.Store().List(object.KindRevision, d.Namespace, object.OwnerIndex(string(d.UID))))
}

func numbered(rollout *object.Rollout, n int64) (*object.Revision, error) {
	if rev := rollout.Numbered(n); rev != nil {
		return rev, nil
	}
	var known []string
	for _, rev := range rollout.Revisions {
		known = append(known, fmt.Sprint(rev.Spec.Number))
	}
	hint := "it has none yet"
	if len(known) > 0 {
		hint = "there are " + strings.Join(known, ", ")
	}
	return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, hint, "deployment %q has no revision %d; nothing was changed", rollout.Deployment.Name, n)
}

// ChangeRollout changes what a Deployment asks for, as a person would by hand: all
// else is the leader's.
func (r *handler) ChangeRollout(ctx context.Context, req *skeinv1.ChangeRolloutRequest) (*skeinv1.ChangeRolloutResponse, error) {
	dry := req.GetDryRun() != nil
	if dry {
		req = req.GetDryRun()
	}
	if err := backend.Need(ctx, backend.RoleEdit); err != nil {
		return nil, err
	}
	ref, kind, err := r.Resolve(req.GetObject())
	if err != nil {
		return nil, err
	}
	out := &skeinv1.ChangeRolloutResponse{}
	done, _, err := r.Store.Update(ctx, r.Writer(ctx), kind, ref.GetNamespace(), ref.GetName(), store.UpdateOptions{DryRun: dry}, func(row *state.Row) (*manifest.Patched, error) {
		if set, err := revised(row); err != nil || set != nil {
			if err == nil {
				out.Message, err = r.undoSet(row, set, req)
			}
			return &manifest.Patched{Object: set, Action: manifest.Configured}, err
		}
		rollout, err := r.rolloutIn(row)
		if err != nil {
			return nil, err
		}
		if out.Message, err = r.change(rollout, req); err != nil {
			return nil, err
		}
		changed := &manifest.Patched{Object: rollout.Deployment, Action: manifest.Configured}
		op, err := backend.PutIfChanged(rollout.Deployment, row)
		if op == nil {
			changed.Action = manifest.Unchanged
		}
		return changed, err
	})
	if err != nil {
		return nil, err
	}
	out.Applied = backend.AppliedOne(done)
	return out, nil
}

// change does to the Deployment what is asked for, and says what that was.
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
		return hold(d, true, "paused"), nil
	case skeinv1.RolloutChange_ROLLOUT_CHANGE_RESUME:
		return hold(d, false, "resumed"), nil
	case skeinv1.RolloutChange_ROLLOUT_CHANGE_UNSPECIFIED:
	}
	return "", backend.BadRequest("say what to change about the rollout")
}

func hold(d *appsv1.Deployment, want bool, did string) string {
	if d.Spec.Paused == want {
		if want {
			return "is paused already"
		}
		return "is not paused"
	}
	d.Spec.Paused = want
	d.Generation++
	return did
}

// undo asks for an earlier revision again. After a rollback that is the one which
// runs already: then what is asked for and what runs are the same again.
func (r *handler) undo(rollout *object.Rollout, number int64) (string, error) {
	current := rollout.Current()
	rolledBack := rollout.RollbackTarget != nil && rollout.RollbackTarget.By == object.ByRollback
	target := rollout.Good()
	if runs := running(rollout); !rolledBack && isWhole(rollout.Deployment, runs) && !r.asksFor(rollout, runs) {
		target = runs // what is asked for has not begun
	}
	switch {
	case number != 0:
		var err error
		if target, err = numbered(rollout, number); err != nil {
			return "", err
		}
	case rolledBack:
		target = current
	}
	name := rollout.Deployment.Name
	if target == nil {
		return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, HistoryHint(rollout),
			"deployment %q has no earlier revision that did not fail; nothing was changed", name)
	}
	if target == current && !rolledBack && r.WantedHash(rollout.Deployment) == target.Hash() {
		return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, HistoryHint(rollout),
			"revision %d of deployment %q is the one that runs; nothing was changed", target.Spec.Number, name)
	}
	did, err := r.goBack(rollout.Deployment, target)
	if target.Status.Failure != nil { // what was wrong may have been outside of it
		did += ", which has failed before"
	}
	return did, err
}

// abort gives up the rollout that is under way, or a change that has yet to become one: back to the
// last revision that was whole, which may be the one that runs.
func (r *handler) abort(rollout *object.Rollout) (string, error) {
	d, runs := rollout.Deployment, running(rollout)
	whole := isWhole(d, runs)
	rolledBack := rollout.RollbackTarget != nil && rollout.RollbackTarget.By == object.ByRollback
	if apps.Progress(d).Reason == object.ReasonComplete || runs == nil || whole && !rolledBack && r.asksFor(rollout, runs) {
		return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "go back from it with \"skein rollout undo deploy/"+d.Name+backend.InOther(d.Namespace)+"\"",
			"no rollout of deployment %q is under way; nothing was changed", d.Name)
	}
	if whole || rolledBack {
		_, err := r.goBack(d, runs)
		return fmt.Sprintf("stays at revision %d, without what was asked for since", runs.Spec.Number), err
	}
	target := rollout.Good()
	if target == nil {
		return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "hold it with \"skein rollout pause deploy/"+d.Name+backend.InOther(d.Namespace)+"\", or apply another template",
			"deployment %q has no healthy revision to go back to; nothing was changed", d.Name)
	}
	return r.goBack(d, target)
}

// running is the revision that the leader gives the Pods, nil before there is one.
func running(rollout *object.Rollout) *object.Revision {
	if target := rollout.RollbackTarget; target != nil && target.By == object.ByRollback || len(rollout.Revisions) == 0 {
		return rollout.Current()
	}
	return rollout.Revisions[0]
}

// isWhole tells whether all Pods of a Deployment have been of a revision and available.
func isWhole(d *appsv1.Deployment, rev *object.Revision) bool {
	return rev != nil && (rev.Status.Healthy != nil || rev.Status.Failure == nil && kind.Deref(d.Spec.Replicas) == 0)
}

// asksFor tells whether a Deployment asks for a revision: for its template, with the ConfigMaps and
// Secrets that it has. While one of these is gone the revision keeps what it has.
func (r *handler) asksFor(rollout *object.Rollout, rev *object.Revision) bool {
	wanted := r.wanted(rollout.Deployment)
	if target := rollout.RollbackTarget; target != nil && target.Wanted == wanted.Hash {
		return target.Revision == rev.Name
	}
	template := object.TemplateHash(&rev.Spec.Template)
	return object.RevisionHash(template, rev.Spec.Config) == wanted.Hash ||
		len(wanted.Missing) > 0 && object.TemplateHash(&rollout.Deployment.Spec.Template) == template
}

// goBack asks for the template of a revision, with the ConfigMaps and Secrets that
// it had.
func (r *handler) goBack(d *appsv1.Deployment, target *object.Revision) (string, error) {
	template := target.Spec.Template.DeepCopy()
	delete(template.Labels, object.LabelTemplateHash)
	d.Spec.Template = *template
	d.Generation++
	delete(d.Annotations, object.AnnotationRollbackTarget)
	object.SetCause(d, target.Annotations[object.AnnotationCause])
	if wanted := r.WantedHash(d); len(target.Spec.Config) > 0 && wanted != target.Hash() {
		text, err := json.Marshal(object.RollbackTarget{Wanted: wanted, Revision: target.Name, By: object.ByUndo})
		if err != nil {
			return "", fmt.Errorf("write down what runs instead: %w", err)
		}
		if d.Annotations == nil {
			d.Annotations = map[string]string{}
		}
		d.Annotations[object.AnnotationRollbackTarget] = string(text)
	}
	return fmt.Sprintf("back to revision %d", target.Spec.Number), nil
}

// promote lets the revision that its canary is of go on.
func (r *handler) promote(rollout *object.Rollout) (string, error) {
	d := rollout.Deployment
	progress := apps.Progress(d)
	no := func(hint, why string) (string, error) {
		return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, hint, "deployment %q has no canary to promote: %s; nothing was changed", d.Name, why)
	}
	switch {
	case d.Annotations[object.AnnotationCanary] == "":
		return no("annotate it with "+object.AnnotationCanary+": \"1\" before the next change", "its rollouts do not wait for anybody")
	case rollout.RollbackTarget != nil:
		return no(HistoryHint(rollout), "the new revision was given up")
	case progress.Reason == object.ReasonComplete:
		return no(HistoryHint(rollout), "all its Pods are of the newest revision")
	}
	d.Annotations[object.AnnotationPromoted] = r.WantedHash(d)
	return "promoted", nil
}

// WantedHash is the hash of the revision that a Deployment asks for, as the leader works
// it out: of its template, with the ConfigMaps and Secrets that this reads now.
func (s *Server) WantedHash(d *appsv1.Deployment) string { return s.wanted(d).Hash }

func (s *Server) wanted(d *appsv1.Deployment) object.Wanted {
	return object.WantRevision(d, s.Cfg.Consensus.Store().Get, object.ContentHash(s.Cfg.Sealer))
}

// HistoryHint says how to see the revisions of a Deployment.
func HistoryHint(rollout *object.Rollout) string {
	d := rollout.Deployment
	return "see its revisions with \"skein rollout history deploy/" + d.Name + backend.InOther(d.Namespace) + "\""
}
