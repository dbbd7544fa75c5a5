package object

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
)

func TestReusedRevisionShowsCurrentCause(t *testing.T) {
	d := &appsv1.Deployment{}
	d.Name, d.Namespace, d.Annotations = "web", "default", map[string]string{AnnotationCause: "back to the old one"}
	old, current := &Revision{}, &Revision{}
	old.Name, old.Spec.Number, old.Annotations = "web-b", 2, map[string]string{AnnotationCause: "try the new one"}
	current.Name, current.Spec.Number = "web-a", 3
	r := &Rollout{Deployment: d, Revisions: []*Revision{current, old}}
	rows := r.History().GetRows()
	if got := rows[0].GetCells()[3]; got != "back to the old one" {
		t.Errorf("newest revision has cause %q, want the Deployment's cause", got)
	}
	if got := rows[1].GetCells()[3]; got != "try the new one" {
		t.Errorf("previous revision has cause %q, want the cause in its annotation", got)
	}
}
