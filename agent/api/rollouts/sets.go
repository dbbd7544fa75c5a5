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

// revised reads an object that keeps Revisions of its template and owns its Pods itself. It is nil
// of any other.
func revised(row *state.Row) (object.Object, error) {
	obj, err := object.DecodeAny(row)
	if err != nil || apps.RevisedTemplate(obj) == nil {
		return nil, err
	}
	return obj, nil
}

// revisedText says in a line how far the rollout of such an object is.
func revisedText(obj object.Object) string {
	if obj == nil {
		return ""
	}
	said := object.KindOf(obj).Progress(obj, nil)
	if said.Failure != "" {
		return said.Failure + "; " + said.Summary
	}
	return cmp.Or(said.Summary, "the leader has not acted yet on what was asked for last")
}

// setRevisions lists the revisions of such an object, the newest first, which is the one that its
// template asks for.
func (s *Server) setRevisions(row *state.Row) ([]*object.Revision, error) {
	var out []*object.Revision
	for _, one := range s.Cfg.Consensus.Store().List(object.KindRevision, row.Key.Namespace, object.OwnerIndex(row.UID)) {
		rev, err := object.Decode[object.Revision](one)
		if err != nil {
			return nil, err
		}
		out = append(out, rev)
	}
	slices.SortFunc(out, func(a, b *object.Revision) int { return cmp.Compare(b.Spec.Number, a.Spec.Number) })
	return out, nil
}

// revisedHistory lists the revisions of such an object or, if one has this number, describes it.
func (s *Server) revisedHistory(row *state.Row, number int64, age time.Duration) (*skeinv1.RolloutHistoryResponse, error) {
	out := &skeinv1.RolloutHistoryResponse{AgeMs: age.Milliseconds()}
	revisions, err := s.setRevisions(row)
	if err != nil || number == 0 {
		out.Table = setHistory(revisions)
		return out, err
	}
	i := slices.IndexFunc(revisions, func(rev *object.Revision) bool { return rev.Spec.Number == number })
	if i < 0 {
		return nil, backend.Errorf(connect.CodeNotFound, backend.ExitFailed, "see them without --revision", "%s %q has no revision %d", strings.ToLower(row.Key.Kind), row.Key.Name, number)
	}
	one, _, err := s.Row(&skeinv1.ObjectRef{Kind: "revision", Namespace: row.Key.Namespace, Name: revisions[i].Name})
	if err != nil {
		return nil, err
	}
	out.Text, err = s.describe(one)
	return out, err
}

func setHistory(revisions []*object.Revision) *skeinv1.Table {
	out := &skeinv1.Table{Columns: []string{"REVISION", kind.ColumnAge, "IMAGES", "CHANGE-CAUSE", "STATE"}}
	for i, rev := range revisions {
		word := "replaced"
		switch {
		case rev.Status.Failure != nil:
			word = "failed"
		case i == 0 && rev.Status.Healthy == nil:
			word = "rolling out"
		case i == 0:
			word = "current"
		case rev.Status.Healthy != nil:
			word = "healthy"
		}
		out.Rows = append(out.Rows, &skeinv1.TableRow{Key: rev.Namespace + "/" + rev.Name, Cells: []string{
			strconv.FormatInt(rev.Spec.Number, 10), kind.Stamp(rev.CreationTimestamp.Time), kind.Images(&rev.Spec.Template.Spec),
			kind.OrNone(kind.OneLine(rev.Annotations[object.AnnotationCause])), word,
		}})
	}
	return out
}

// undoSet has such an object ask for an earlier revision again: the one of this number or, for 0,
// the last healthy one.
func (s *Server) undoSet(row *state.Row, set object.Object, req *skeinv1.ChangeRolloutRequest) (string, error) {
	kind := object.KindOf(set)
	if req.GetChange() != skeinv1.RolloutChange_ROLLOUT_CHANGE_UNDO {
		hint := "hold it by spec.updateStrategy.rollingUpdate.partition"
		if kind.Scale == nil {
			hint = "hold it by spec.updateStrategy.type: OnDelete"
		}
		return "", backend.Errorf(connect.CodeInvalidArgument, backend.ExitUsage, hint,
			"a rollout of a %s is not paused, promoted or aborted; nothing was changed", kind.Name)
	}
	revisions, err := s.setRevisions(row)
	if err != nil {
		return "", err
	}
	for i, rev := range revisions {
		if i > 0 && (rev.Spec.Number == req.GetToRevision() || req.GetToRevision() == 0 && rev.Status.Healthy != nil) {
			*apps.RevisedTemplate(set) = *rev.Spec.Template.DeepCopy()
			object.SetCause(set, rev.Annotations[object.AnnotationCause])
			set.SetGeneration(set.GetGeneration() + 1)
			return fmt.Sprintf("back to revision %d", rev.Spec.Number), nil
		}
	}
	return "", backend.Errorf(connect.CodeFailedPrecondition, backend.ExitFailed, "see them with \"skein rollout history "+kind.Short+"/"+set.GetName()+backend.InOther(set.GetNamespace())+"\"",
		"%s %q has no such earlier revision; nothing was changed", kind.Singular, set.GetName())
}
