package deployment_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object/apps"
)

func TestOperatorsDeploymentsAreNotRolledBack(t *testing.T) {
	t.Parallel()
	owners := []metav1.OwnerReference{{APIVersion: "example.test/v1", Kind: "Shop", Name: "shop", UID: "shop"}}
	for name, c := range map[string]struct {
		owners      []metav1.OwnerReference
		annotations map[string]string
		rolledBack  bool
	}{
		"no owner":           {rolledBack: true},
		"owner":              {owners: owners},
		"marked":             {annotations: map[string]string{apps.AnnotationOperated: "true"}},
		"Kubernetes API":     {annotations: map[string]string{apps.AnnotationKubernetesRollout: "true"}},
		"owner that opts in": {owners, map[string]string{apps.AnnotationRollback: apps.RollbackAuto}, true},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
				w.Deploy("web", 2, "web:v1", leadertest.Rolling(1, 0), func(d *appsv1.Deployment) {
					d.OwnerReferences = c.owners
					d.Annotations = c.annotations
				})
				w.Settle()
				w.Deploy("web", 2, "web:bad")
				w.Advance(11 * time.Minute)
				if images := podsByImage(w); images["web:v1"] != 2 || (images["web:bad"] == 0) != c.rolledBack {
					t.Errorf("Pods by image: %v; want rolled back: %t", images, c.rolledBack)
				}
			})
		})
	}
}

// The new version of a chart may crash until a hook has migrated its database.
func TestKubernetesRolloutOutlastsCrashes(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 1, "web:v1", annotated(apps.AnnotationKubernetesRollout, "true"))
		w.Settle()
		w.Deploy("web", 1, "web:late")
		w.Advance(4 * time.Second)
		w.WantProgress("after three crashes", apps.ReasonProgress)
		w.Advance(time.Minute)
		w.WantComplete("web", 1)
		w.WantOnlyImage("web:late")
	})
}
