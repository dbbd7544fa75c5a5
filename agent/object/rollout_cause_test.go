package object

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
)

func TestReusedRevisionShowsCurrentCause(t *testing.T) {
	d := &appsv1.Deployment{}
	d.Name = "web"
	d.Namespace = "default"
	d.Annotations = map[string]string{AnnotationCause: "back to the old one"}
	old := &Revision{}
	current := &Revision{}
	old.Name = "web-b"
	old.Spec.Number = 2
	old.Annotations = map[string]string{AnnotationCause: "try the new one"}
	current.Name = "web-a"
	current.Spec.Number = 3
	r := &Rollout{Deployment: d, Revisions: []*Revision{current, old}}
	rows := r.History().GetRows()
	if got := rows[0].GetCells()[3]; got != "back to the old one" {
		t.Errorf("newest revision has cause %q, want the Deployment's cause", got)
	}
	if got := rows[1].GetCells()[3]; got != "try the new one" {
		t.Errorf("previous revision has cause %q, want the cause in its annotation", got)
	}
}
