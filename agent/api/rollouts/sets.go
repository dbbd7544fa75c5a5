package rollouts

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/apps"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// decodeSet decodes a StatefulSet or DaemonSet: a workload that keeps Revisions but owns its Pods
// directly. It returns nil for other kinds.
func decodeSet(row *state.Row) (object.Object, error) {
	obj, err := object.DecodeAny(row)
	if err != nil || apps.RevisedTemplate(obj) == nil {
		return nil, err
	}
	return obj, nil
}

// setStatusText returns a one-line summary of a set's rollout.
func setStatusText(obj object.Object) string {
	if obj == nil {
		return ""
	}
	progress := object.KindOf(obj).Progress(obj, nil)
	if progress.Failure != "" {
		return progress.Failure + "; " + progress.Summary
	}
	return cmp.Or(progress.Summary, "waiting for the leader to process the latest change")
}

// setRevisions lists a set's revisions, newest first. The newest revision matches the set's current
// template.
func (s *Server) setRevisions(namespace, uid string) ([]*object.Revision, error) {
	var out []*object.Revision
	for _, revRow := range s.Cfg.Consensus.Store().List(object.KindRevision, namespace, object.OwnerIndex(uid)) {
		rev, err := object.Decode[object.Revision](revRow)
		if err != nil {
			return nil, err
		}
		out = append(out, rev)
	}
	slices.SortFunc(out, func(a, b *object.Revision) int { return cmp.Compare(b.Spec.Number, a.Spec.Number) })
	return out, nil
}

// setHistoryResponse lists a set's revisions or, if number is not zero, describes one.
func (s *Server) setHistoryResponse(row *state.Row, number int64, age time.Duration) (*skeinv1.RolloutHistoryResponse, error) {
	out := &skeinv1.RolloutHistoryResponse{AgeMs: age.Milliseconds()}
	revisions, err := s.setRevisions(row.Key.Namespace, row.UID)
	if err != nil || number == 0 {
		out.Table = setHistory(revisions)
		return out, err
	}
	i := slices.IndexFunc(revisions, func(rev *object.Revision) bool { return rev.Spec.Number == number })
	if i < 0 {
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, "omit --revision to list the revisions", "%s %q has no revision %d", strings.ToLower(row.Key.Kind), row.Key.Name, number)
	}
	revRow, _, err := s.Row(&skeinv1.ObjectRef{Kind: "revision", Namespace: row.Key.Namespace, Name: revisions[i].Name})
	if err != nil {
		return nil, err
	}
	out.Text, err = s.describe(revRow)
	return out, err
}

func setHistory(revisions []*object.Revision) *skeinv1.Table {
	out := &skeinv1.Table{Columns: []string{"REVISION", kind.ColumnAge, "IMAGES", "CHANGE-CAUSE", "STATE"}}
	for i, rev := range revisions {
		status := "replaced"
		switch {
		case rev.Status.Failure != nil:
			status = "failed"
		case i == 0 && rev.Status.Healthy == nil:
			status = "rolling out"
		case i == 0:
			status = "current"
		case rev.Status.Healthy != nil:
			status = "healthy"
		}
		out.Rows = append(out.Rows, &skeinv1.TableRow{Key: rev.Namespace + "/" + rev.Name, Cells: []string{
			strconv.FormatInt(rev.Spec.Number, 10), kind.Stamp(rev.CreationTimestamp.Time), kind.Images(&rev.Spec.Template.Spec),
			kind.OrNone(kind.OneLine(rev.Annotations[object.AnnotationCause])), status,
		}})
	}
	return out
}

// undoSet reverts a set's template to the requested revision. If the requested number is 0, it uses
// the last healthy revision.
func (s *Server) undoSet(set object.Object, req *skeinv1.ChangeRolloutRequest) (string, error) {
	kind := object.KindOf(set)
	if req.GetChange() != skeinv1.RolloutChange_ROLLOUT_CHANGE_UNDO {
		hint := "use spec.updateStrategy.rollingUpdate.partition to hold back a rollout"
		if kind.Scale == nil {
			hint = "use spec.updateStrategy.type: OnDelete to hold back a rollout"
		}
		return "", backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, hint,
			"the rollout of a %s cannot be paused, promoted or aborted; nothing was changed", kind.Name)
	}
	revisions, err := s.setRevisions(set.GetNamespace(), string(set.GetUID()))
	if err != nil {
		return "", err
	}
	if rev := setUndoTarget(revisions, req.GetToRevision()); rev != nil {
		*apps.RevisedTemplate(set) = *rev.Spec.Template.DeepCopy()
		object.SetCause(set, rev.Annotations[object.AnnotationCause])
		set.SetGeneration(set.GetGeneration() + 1)
		return fmt.Sprintf("back to revision %d", rev.Spec.Number), nil
	}
	return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, `list the revisions with "skein rollout history `+kind.Short+"/"+set.GetName()+backend.NamespaceFlag(set.GetNamespace())+"\"",
		"%s %q has no matching earlier revision; nothing was changed", kind.Singular, set.GetName())
}
