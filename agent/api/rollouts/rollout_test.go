package rollouts_test

import (
	"encoding/json"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func changeRollout(p *apitest.Rollout, change skeinv1.RolloutChange, to int64) (string, error) {
	out, err := p.Rollouts.ChangeRollout(p.T.Context(), &skeinv1.ChangeRolloutRequest{Object: p.Ref, Change: change, ToRevision: to})
	p.Reload()
	return out.GetMessage(), err
}

func currentImage(p *apitest.Rollout) string { return p.Web.Spec.Template.Spec.Containers[0].Image }

const (
	undo    = skeinv1.RolloutChange_ROLLOUT_CHANGE_UNDO
	abort   = skeinv1.RolloutChange_ROLLOUT_CHANGE_ABORT
	promote = skeinv1.RolloutChange_ROLLOUT_CHANGE_PROMOTE
)

func TestHistoryShowsRevisionStates(t *testing.T) {
	p := apitest.NewRollout(t)
	p.RollBack(object.ReasonRolledBack)
	out, err := p.Rollouts.RolloutHistory(t.Context(), &skeinv1.RolloutHistoryRequest{Object: p.Ref})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, row := range out.GetTable().GetRows() {
		got = append(got, strings.Join(row.GetCells(), " | "))
	}
	want := []string{
		"3 | 2026-05-01T12:00:00Z | web:3 | <none> | failed",
		"2 | 2026-05-01T12:00:00Z | web:2 | <none> | current",
		"1 | 2026-05-01T12:00:00Z | web:1 | <none> | healthy",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("history (-want +got):\n%s", diff)
	}
	detail, err := p.Rollouts.RolloutHistory(t.Context(), &skeinv1.RolloutHistoryRequest{Object: p.Ref, Revision: 3})
	if err != nil || !strings.Contains(detail.GetText(), "no database") || !strings.Contains(detail.GetText(), "web:3") {
		t.Errorf("revision 3: %v\n%s\nwant its image and last output", err, detail.GetText())
	}
	_, err = p.Rollouts.RolloutHistory(t.Context(), &skeinv1.RolloutHistoryRequest{Object: p.Ref, Revision: 9})
	if info := apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed); info.GetHint() != "available revisions: 3, 2, 1" {
		t.Errorf("got hint %q, want the available revisions", info.GetHint())
	}
}

func TestStatusReportsRollback(t *testing.T) {
	p := apitest.NewRollout(t)
	p.RollBack(object.ReasonRolledBack)
	p.Web.Status.UpdatedReplicas = 0
	p.Put(p.Web)
	out, err := p.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	if want := "  deployment default/web: revision 3 was rolled back to revision 2: "; err != nil || !strings.Contains(out.GetText(), want) {
		t.Errorf("Status(): error %v, text:\n%s\nwant it to contain %q", err, out.GetText(), want)
	}
}

func TestUndoRestoresLastGoodTemplate(t *testing.T) {
	p := apitest.NewRollout(t)
	p.AddRevision(1, "web:1", apitest.Healthy)
	_, err := changeRollout(p, undo, 0)
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed) // no earlier revision
	p.AddRevision(2, "web:2", apitest.Failed)
	p.AddRevision(3, "web:3", apitest.Healthy)
	before := p.Web.Generation
	if message, err := changeRollout(p, undo, 0); err != nil || message != "back to revision 1" || currentImage(p) != "web:1" || p.Web.Generation != before+1 {
		t.Errorf("undo: got %q, %v, image %s at generation %d; want revision 1, because 2 failed", message, err, currentImage(p), p.Web.Generation)
	}
	if hash := p.Web.Spec.Template.Labels[object.LabelTemplateHash]; hash != "" {
		t.Errorf("the template still has the revision hash %s", hash)
	}
}

func TestUndoToCurrentRevisionFails(t *testing.T) {
	p := apitest.NewRollout(t)
	p.AddRevision(1, "web:1", apitest.Healthy)
	p.AddRevision(2, "web:2", apitest.Failed)
	p.AddRevision(3, "web:3", apitest.Healthy)
	_, err := changeRollout(p, undo, 3)
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed)
	if want := `revision 3 of deployment "web" is already running; nothing was changed`; !strings.Contains(err.Error(), want) {
		t.Errorf("undo to the current revision = %v, want %s", err, want)
	}
	_, err = changeRollout(p, undo, 8)
	apitest.WantError(t, err, connect.CodeNotFound, backend.ExitFailed)
	if currentImage(p) != "web:3" {
		t.Errorf("a rejected undo changed the image to %s", currentImage(p))
	}
	if message, err := changeRollout(p, undo, 2); err != nil || message != "back to revision 2, which has failed before" || currentImage(p) != "web:2" {
		t.Errorf("undo to a failed revision: got %q, %v, image %s; want revision 2 with a warning", message, err, currentImage(p))
	}
}

func TestUndoRetriesRolledBackRevision(t *testing.T) {
	p := apitest.NewRollout(t)
	p.RollBack(object.ReasonRolledBack)
	before := p.Web.Generation
	message, err := changeRollout(p, undo, 3)
	if err != nil || message != "back to revision 3, which has failed before" || currentImage(p) != "web:3" || p.Web.Annotations[object.AnnotationRollbackTarget] != "" || p.Web.Generation == before {
		t.Errorf("undo to revision 3: got %q, %v, image %s, annotations %v, generation %d (was %d); want "+
			"web:3, no rollback target and a new generation", message, err, currentImage(p), p.Web.Annotations, p.Web.Generation, before)
	}
}

func TestUndoAfterRollback(t *testing.T) {
	p := apitest.NewRollout(t)
	p.RollBack(object.ReasonRolledBack)
	message, err := changeRollout(p, undo, 0)
	if err != nil || message != "back to revision 2" || currentImage(p) != "web:2" || p.Web.Annotations[object.AnnotationRollbackTarget] != "" {
		t.Errorf("got %q, %v, image %s, annotations %v; want the template of revision 2 and no rollback target", message, err, currentImage(p), p.Web.Annotations)
	}
}

func TestUndoRestoresConfig(t *testing.T) {
	p := apitest.NewRollout(t)
	p.Web.Spec.Template.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "c"}}}}
	config := func(value string) []object.RevisionConfig {
		p.Put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "c", Namespace: "default", UID: "c"}, Data: map[string]string{"k": value}})
		return object.DesiredRevisionOf(p.Web, p.Consensus.Store().Get, object.ContentHash(apitest.Vault{})).Config
	}
	withConfig := func(value string) func(r *object.Revision) {
		return func(r *object.Revision) {
			apitest.Healthy(r)
			r.Spec.Config = config(value)
			r.Labels[object.LabelTemplateHash] = p.Server.DesiredHash(p.Web)
		}
	}
	old := p.AddRevision(1, "web:1", withConfig("old"))
	p.AddRevision(2, "web:2", withConfig("old"))
	if _, err := changeRollout(p, undo, 1); err != nil || p.Web.Annotations[object.AnnotationRollbackTarget] != "" {
		t.Fatalf("got %v, annotations %v; want no rollback target, because the ConfigMap is unchanged", err, p.Web.Annotations)
	}
	p.AddRevision(3, "web:3", withConfig("new"))
	if _, err := changeRollout(p, undo, 1); err != nil {
		t.Fatal(err)
	}
	var got object.RollbackTarget
	if err := json.Unmarshal([]byte(p.Web.Annotations[object.AnnotationRollbackTarget]), &got); err != nil {
		t.Fatalf("decode the rollback target: %v; annotations: %v", err, p.Web.Annotations)
	}
	if want := (object.RollbackTarget{Wanted: p.Server.DesiredHash(p.Web), Revision: old.Name, By: "undo"}); got != want || got.Wanted == old.Hash() {
		t.Errorf("got rollback target %+v, want %+v", got, want)
	}
}

func TestCanaryPromoteAndAbort(t *testing.T) {
	p := apitest.NewRollout(t)
	p.AddRevision(1, "web:1", apitest.Healthy)
	_, err := changeRollout(p, promote, 0)
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed)
	_, err = changeRollout(p, abort, 0)
	apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed)
	p.Web.Annotations = map[string]string{object.AnnotationCanary: "1"}
	canary := p.AddRevision(2, "web:2", nil)
	p.SetProgress(object.ReasonCanary, "1 Pod of revision 2 is available")
	if _, err := changeRollout(p, promote, 0); err != nil || p.Web.Annotations[object.AnnotationPromoted] != canary.Hash() {
		t.Errorf("promote: %v, annotations %v, want the hash %s", err, p.Web.Annotations, canary.Hash())
	}
	if message, err := changeRollout(p, abort, 0); err != nil || message != "back to revision 1" || currentImage(p) != "web:1" {
		t.Errorf("abort: got %q, %v, image %s; want revision 1", message, err, currentImage(p))
	}
}

func TestPauseAndResume(t *testing.T) {
	p := apitest.NewRollout(t)
	p.AddRevision(1, "web:1", apitest.Healthy)
	for _, step := range []struct {
		change  skeinv1.RolloutChange
		message string
		paused  bool
	}{
		{skeinv1.RolloutChange_ROLLOUT_CHANGE_PAUSE, "paused", true},
		{skeinv1.RolloutChange_ROLLOUT_CHANGE_PAUSE, "is already paused", true},
		{skeinv1.RolloutChange_ROLLOUT_CHANGE_RESUME, "resumed", false},
		{skeinv1.RolloutChange_ROLLOUT_CHANGE_RESUME, "is not paused", false},
	} {
		if message, err := changeRollout(p, step.change, 0); err != nil || message != step.message || p.Web.Spec.Paused != step.paused {
			t.Errorf("%s: got %q, %v, paused %t; want %q, paused %t", step.change, message, err, p.Web.Spec.Paused, step.message, step.paused)
		}
	}
}

func TestUndoRestoresChangeCause(t *testing.T) {
	p := apitest.NewRollout(t)
	withCause := func(text string) func(*object.Revision) {
		return func(r *object.Revision) {
			apitest.Healthy(r)
			object.SetCause(r, text)
			object.SetCause(p.Web, text)
		}
	}
	p.AddRevision(1, "web:1", withCause(""))
	p.AddRevision(2, "web:2", withCause("first"))
	p.AddRevision(3, "web:3", withCause("second"))
	for to, want := range map[int64]string{2: "first", 1: ""} {
		if _, err := changeRollout(p, undo, to); err != nil || p.Web.Annotations[object.AnnotationCause] != want {
			t.Errorf("undo to revision %d: got %v and cause %q, want %q", to, err, p.Web.Annotations[object.AnnotationCause], want)
		}
	}
}
