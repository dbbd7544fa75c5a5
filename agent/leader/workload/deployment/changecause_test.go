package deployment_test

import (
	"testing"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

func TestChangeCauseAppliesToRequestedRevision(t *testing.T) {
	cause := func(text string) func(*leadertest.World) {
		return func(w *leadertest.World) {
			w.EditDeployment("web", annotated(object.AnnotationCause, text))
			w.Settle()
		}
	}
	want := func(w *leadertest.World, when, image, text string) {
		w.T.Helper()
		if got := revisionOf(w, image).Annotations[object.AnnotationCause]; got != text {
			w.T.Errorf("%s: change cause of %s = %q, want %q", when, image, got, text)
		}
	}
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 2, "web:v1")
		w.Settle()
		cause("first")(w)
		want(w, "annotated later", "web:v1", "first")
		w.Deploy("web", 2, "web:v2")
		w.Settle()
		cause("second")(w)
		want(w, "after the change", "web:v1", "first")
		want(w, "after the change", "web:v2", "second")
		w.Deploy("web", 2, "web:v1", annotated(object.AnnotationCause, "first"))
		w.Settle()
		want(w, "after reverting", "web:v1", "first")
		want(w, "after reverting", "web:v2", "second")
	})
}
