package deployment_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/apps"
)

func TestRevisionRecordsSettings(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:v1", annotated("note", "first"), annotated(corev1.LastAppliedConfigAnnotation, "{}"))
		w.Settle()
		w.Deploy("web", 1, "web:v2")
		w.Settle()
		w.EditDeployment("web", annotated("note", "second"))
		w.Settle()
		for image, note := range map[string]string{"web:v1": "first", "web:v2": "second"} {
			want := &apps.RevisionDeployment{Selector: w.Deployment("web").Spec.Selector, Annotations: map[string]string{"note": note}}
			if diff := cmp.Diff(want, revisionOf(w, image).Spec.Deployment); diff != "" {
				w.T.Errorf("settings of %s (-want +got):\n%s", image, diff)
			}
		}
	})
}
