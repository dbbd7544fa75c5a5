package deployment_test

import (
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/leader/workload/deployment"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

func TestRecreateIsAvailableOnlyWithAllPods(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 2, "web:v1", func(d *appsv1.Deployment) {
			d.Spec.Strategy.Type = appsv1.RecreateDeploymentStrategyType
			d.Spec.MinReadySeconds = 20
		})
		for _, step := range []struct {
			advance time.Duration
			want    corev1.ConditionStatus
		}{{5 * time.Second, corev1.ConditionFalse}, {time.Minute, corev1.ConditionTrue}} {
			w.Advance(step.advance)
			row, _ := w.Store.Get(state.Key{Kind: object.KindDeployment, Namespace: "default", Name: "web"})
			s := leadertest.Decode[appsv1.Deployment](w, row).Status
			if c := deployment.ConditionOf(s.Conditions, appsv1.DeploymentAvailable); c == nil || c.Status != step.want {
				t.Errorf("%d of 2 available: condition = %+v, want %s", s.AvailableReplicas, c, step.want)
			}
		}
	})
}
