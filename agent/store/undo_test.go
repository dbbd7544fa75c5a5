package store

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/ownership"
	"github.com/skein-dev/skein/agent/store/internal/request"
)

// editAs changes the Deployment's container as one of skein's commands does.
func (o sharedObject) editAs(manager string, change func(*corev1.Container)) {
	o.t.Helper()
	edit := func(live object.Object) (object.Object, error) {
		change(&live.(*appsv1.Deployment).Spec.Template.Spec.Containers[0])
		return live, nil
	}
	_, err := o.s.Change(o.t.Context(), Writer{Name: manager, Can: Unrestricted}, Options{}, Change{Key: object.KeyOf(o.get()), Edit: edit})
	o.must(err)
}

func TestUndoCausesNoConflict(t *testing.T) {
	t.Parallel()
	earlierRevision := func(c *corev1.Container) {
		c.Image = "web:0"
		c.Env = []corev1.EnvVar{{Name: "OLD", Value: "1"}}
	}
	for _, manager := range []string{
		"ben (skein rollout undo)", "ben (skein rollout abort)", ownership.AsUndo("ben"), ownership.AsUndo("ben (skein apply)"),
	} {
		o := newSharedObject(t)
		o.editAs(manager, earlierRevision)

		if err := o.apply("anna", sharedWith("web:1", "web:2"), ApplyOptions{}); err != nil {
			t.Errorf("apply after a change by %s: %v", manager, err)
		}
		if c := o.get().Spec.Template.Spec.Containers[0]; c.Image != "web:2" || len(c.Env) != 1 || c.Env[0].Name != "A" {
			t.Errorf("after a change by %s, the container is %+v, want that of the manifest", manager, c)
		}
	}
}

// The undo of a project changes its variables and its services at once.
func TestChangeOfSeveralKinds(t *testing.T) {
	t.Parallel()
	o := newSharedObject(t)
	config := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: o.get().Namespace, Name: "env", UID: "env"}}
	o.put(config)
	label := func(live object.Object) (object.Object, error) {
		live.SetLabels(map[string]string{"release": "1"})
		return live, nil
	}

	set := request.NewSet(Writer{Name: "ben", Can: Unrestricted}, Options{},
		Change{Key: object.KeyOf(config), Edit: label}, Change{Key: object.KeyOf(o.get()), Edit: label})
	o.must(o.s.run(t.Context(), set))

	if got := o.get().Labels["release"]; got != "1" {
		t.Errorf("the Deployment has the label release=%q, want 1", got)
	}
}

func TestUndoKeepsConflictWithOtherManager(t *testing.T) {
	t.Parallel()
	o := newSharedObject(t)
	o.editAs("ben (skein set env)", func(c *corev1.Container) { c.Env[0].Value = "2" })
	o.editAs("ben (skein rollout undo)", func(c *corev1.Container) { c.Image = "web:0" })

	o.wantError(o.apply("anna", sharedDeployment, ApplyOptions{}), `is "2" (set by ben (skein set env)`)
}

// An undo of a change to a mounted file leaves the template and the file's Secret as they are.
func TestApplyEndsUndoOfComposeService(t *testing.T) {
	t.Parallel()
	service := sharedWith(`"template":{"metadata":{`, `"template":{"metadata":{"annotations":{"`+object.AnnotationImageDigests+`":"{}"},`)
	for name, tt := range map[string]struct {
		manifest, by string
		ends         bool
	}{
		"undo":               {service, object.ByUndo, true},
		"automatic rollback": {service, object.ByRollback, false},
		"plain manifest":     {sharedDeployment, object.ByUndo, false},
	} {
		o := sharedObject{t, newStore()}
		o.must(o.apply("anna", tt.manifest, ApplyOptions{}))
		before := o.get()
		kind.SetJSONAnnotation(before, object.AnnotationRollbackTarget, object.RollbackTarget{Wanted: "b", Revision: "web-a", By: tt.by})
		o.put(before)

		o.must(o.apply("anna", tt.manifest, ApplyOptions{}))

		after := o.get()
		ended := !metav1.HasAnnotation(after.ObjectMeta, object.AnnotationRollbackTarget)
		if ended != tt.ends || (after.Generation > before.Generation) != tt.ends {
			t.Errorf("%s: ended = %t, and the generation went from %d to %d; want ended = %t", name, ended, before.Generation, after.Generation, tt.ends)
		}
	}
}
