package deployment_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

// Helm waits for the ReplicaSet whose template equals the Deployment's, so the Revision must get the
// ignored fields too.
func TestIgnoredFieldsReplaceNoPod(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		pods := func() (uids []string) {
			for _, row := range w.Store.List(object.KindPod, "", "") {
				pod, err := object.Decode[corev1.Pod](row)
				if err != nil {
					w.T.Fatal(err)
				}

				uids = append(uids, row.UID)
				if pod.Spec.Priority != nil {
					w.T.Errorf("%s has the template's priority", pod.Name)
				}
			}
			return uids
		}
		w.Deploy("web", 2, "web:v1")
		w.Settle()
		before := pods()
		w.EditDeployment("web", func(d *appsv1.Deployment) {
			d.Spec.Template.Namespace = "shop"
			d.Spec.Template.Spec.Priority = new(int32(1000))
		})
		w.Settle()
		if diff := cmp.Diff(before, pods()); diff != "" {
			w.T.Errorf("Pods (-before +after):\n%s", diff)
		}
		template := revisionOf(w, "web:v1").Spec.Template
		delete(template.Labels, object.LabelTemplateHash)
		if diff := cmp.Diff(w.Deployment("web").Spec.Template, template); diff != "" {
			w.T.Errorf("template (-Deployment +Revision):\n%s", diff)
		}
		w.EditDeployment("web", func(d *appsv1.Deployment) { d.Spec.Replicas = new(int32(3)) })
		w.Settle()
		if len(pods()) != 3 {
			w.T.Errorf("got %d Pods, want 3", len(pods()))
		}
	})
}
