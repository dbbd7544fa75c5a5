package deployment_test

import (
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
)

func TestLargeTemplateIsRolledOut(t *testing.T) {
	t.Parallel()
	leadertest.SkipIfShort(t)
	for _, strategy := range []appsv1.DeploymentStrategyType{appsv1.RollingUpdateDeploymentStrategyType, appsv1.RecreateDeploymentStrategyType} {
		t.Run(string(strategy), func(t *testing.T) {
			leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
				large := func(d *appsv1.Deployment) {
					d.Spec.Strategy.Type = strategy
					d.Spec.Template.Spec.Containers[0].Args = []string{strings.Repeat("a", 1270<<10)}
				}
				for _, image := range []string{"web:v1", "web:v2"} {
					w.Deploy("web", 1, image, large)
					time.Sleep(20 * time.Second)
					wantImages(w, string(strategy), map[string]int{image: 1})
				}
				if strategy == appsv1.RollingUpdateDeploymentStrategyType {
					w.Deploy("web", 1, "web:crash", large)
					time.Sleep(20 * time.Second)
					wantImages(w, "after a rollback", map[string]int{"web:v2": 1})
				}
				if before, after := revisionOf(w, "web:v1").Status, revisionOf(w, "web:v2").Status; before.Replicas != 0 || after.ReadyReplicas != 1 {
					t.Errorf("%s: old Revision status %+v, new Revision status %+v; want 0 old replicas and 1 ready new replica", strategy, before, after)
				}
			})
		})
	}
}
