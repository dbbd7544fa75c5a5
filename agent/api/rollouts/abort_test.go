package rollouts_test

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// requestImage changes the Deployment's image without creating a revision for it.
func requestImage(p *apitest.Rollout, image, reason string) {
	p.Web.Spec.Template.Spec.Containers[0].Image = image
	p.Web.Generation++
	p.SetProgress(reason, "")
}

func TestAbortPendingChange(t *testing.T) {
	t.Parallel()
	const stays = "stays at revision 2; later changes were discarded"
	for name, tt := range map[string]struct {
		setup   func(p *apitest.Rollout)
		message string
	}{
		"change made while paused": {func(p *apitest.Rollout) {
			p.Web.Spec.Paused = true
			requestImage(p, "web:3", object.ReasonPaused)
		}, stays},
		"change not yet observed": {func(p *apitest.Rollout) {
			requestImage(p, "web:3", object.ReasonComplete)
			p.Web.Generation++
			p.Put(p.Web)
		}, stays},
		"another change after a rollback": {func(p *apitest.Rollout) {
			p.RollBack(object.ReasonRolledBack)
			p.Web.Spec.Paused = true
			requestImage(p, "web:4", object.ReasonPaused)
		}, stays},
		"undo with an earlier ConfigMap in progress": {func(p *apitest.Rollout) {
			p.Web.Annotations = map[string]string{object.AnnotationRollbackTarget: `{"wanted":"` + p.Server.DesiredHash(p.Web) + `","revision":"` + p.FirstRevision + `","by":"undo"}`}
			p.SetProgress("RevisionUpdated", "")
		}, stays},
		"change already started": {func(p *apitest.Rollout) {
			p.AddRevision(3, "web:3", nil)
			p.SetProgress("RevisionUpdated", "")
		}, "back to revision 2"},
	} {
		t.Run(name, func(t *testing.T) {
			p := apitest.NewRollout(t)
			p.FirstRevision = p.AddRevision(1, "web:1", apitest.Healthy).Name
			p.AddRevision(2, "web:2", apitest.Healthy)
			tt.setup(p)
			if message, err := changeRollout(p, abort, 0); err != nil || message != tt.message || currentImage(p) != "web:2" || p.Web.Annotations[object.AnnotationRollbackTarget] != "" {
				t.Errorf("got %q, %v, image %s, annotations %v; want %q and web:2", message, err, currentImage(p), p.Web.Annotations, tt.message)
			}
		})
	}
}

func TestAbortWithoutRolloutFails(t *testing.T) {
	t.Parallel()
	for name, setup := range map[string]func(p *apitest.Rollout){
		"paused without changes": func(p *apitest.Rollout) {
			p.Web.Spec.Paused = true
			p.SetProgress(object.ReasonPaused, "")
		},
		"Pod unavailable": func(p *apitest.Rollout) { p.SetProgress("RevisionUpdated", "2 of 3 available") },
		"scaled to 0, paused": func(p *apitest.Rollout) {
			p.AddRevision(3, "web:3", nil)
			p.Web.Spec.Paused = true
			p.Web.Spec.Replicas = new(int32)
			p.SetProgress(object.ReasonPaused, "")
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := apitest.NewRollout(t)
			p.AddRevision(1, "web:1", apitest.Healthy)
			p.AddRevision(2, "web:2", apitest.Healthy)
			setup(p)
			before := currentImage(p)
			_, err := changeRollout(p, abort, 0)
			apitest.WantError(t, err, connect.CodeFailedPrecondition, backend.ExitFailed)
			if !strings.Contains(err.Error(), "no rollout") || currentImage(p) != before {
				t.Errorf("got %v and image %s, want image %s", err, currentImage(p), before)
			}
		})
	}
}

// While a referenced ConfigMap is missing, a template change cannot become a revision. Abort and
// undo must still discard the change.
func TestRevertWithMissingConfigMap(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]skeinv1.RolloutChange{"abort": abort, "undo": undo} {
		t.Run(name, func(t *testing.T) {
			p := apitest.NewRollout(t)
			p.Web.Spec.Template.Spec.Containers[0].EnvFrom = []corev1.EnvFromSource{{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "c"}}}}
			p.Put(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "c", Namespace: "default", UID: "c"}, Data: map[string]string{"k": "v"}})
			withConfig := func(r *object.Revision) {
				apitest.Healthy(r)
				r.Spec.Config = object.DesiredRevisionOf(p.Web, p.Consensus.Store().Get, object.ContentHash(apitest.Vault{})).Config
				r.Labels[object.LabelTemplateHash] = p.Server.DesiredHash(p.Web)
			}
			p.AddRevision(1, "web:1", withConfig)
			active := p.AddRevision(2, "web:2", withConfig)
			if _, err := p.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "configmap", Name: "c"}}}); err != nil {
				t.Fatal(err)
			}
			requestImage(p, "web:3", "RevisionUpdated")
			if message, err := changeRollout(p, change, 0); err != nil || currentImage(p) != "web:2" || !strings.Contains(p.Web.Annotations[object.AnnotationRollbackTarget], active.Name) {
				t.Fatalf("got %q, %v, image %s, annotations %v; want web:2 with its own ConfigMap", message, err, currentImage(p), p.Web.Annotations)
			}
			p.SetProgress("RevisionUpdated", "")
			if message, err := changeRollout(p, abort, 0); err == nil {
				t.Errorf("second abort: got %q, want an error", message)
			}
		})
	}
}

// Like the dashboard, the fixture's client does not name its command.
func TestApplyAfterRevertNeedsNoForce(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]skeinv1.RolloutChange{"abort": abort, "undo": undo} {
		t.Run(name, func(t *testing.T) {
			p := apitest.NewRollout(t)
			p.AddRevision(1, "web:1", apitest.Healthy)
			p.AddRevision(2, "web:2", nil)
			p.SetProgress("RevisionUpdated", "")
			if _, err := changeRollout(p, change, 0); err != nil || currentImage(p) != "web:1" {
				t.Fatalf("got %v and image %s, want web:1", err, currentImage(p))
			}

			if _, err := p.Apply(apitest.WebManifest); err != nil {
				t.Errorf("the next apply has failed: %v", err)
			}
		})
	}
}
