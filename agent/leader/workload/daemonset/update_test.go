package daemonset

import (
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/leader/workload"
	"github.com/skein-dev/skein/agent/object"
)

func TestReadStrategy(t *testing.T) {
	for name, tt := range map[string]struct {
		maxSurge, maxUnavailable string
		hostPort                 int32
		surge, unavailable       int
	}{
		"absolute number":              {"2", "0", 0, 2, 0},
		"percentage of eligible nodes": {"50%", "0", 0, 2, 0},
		"small percentage rounds up":   {"1%", "0%", 0, 1, 0},
		"100 percent":                  {"100%", "0", 0, 4, 0},
		"no surge":                     {"0", "30%", 0, 0, 2},
		"host port disables surge":     {"75%", "0", 9100, 0, 3},
		"host port without surge":      {"0", "2", 9100, 0, 2},
	} {
		t.Run(name, func(t *testing.T) {
			rev := &workload.Revision{Revision: &object.Revision{}}
			rev.Spec.Template.Spec.Containers = []corev1.Container{{Name: "c", Ports: []corev1.ContainerPort{{ContainerPort: 9100, HostPort: tt.hostPort}}}}
			u := update{set: &appsv1.DaemonSet{}, running: rev, revisions: &workload.Revisions{All: []*workload.Revision{rev}, Desired: rev}}
			u.set.Spec.UpdateStrategy.RollingUpdate = &appsv1.RollingUpdateDaemonSet{
				MaxSurge: new(intstr.Parse(tt.maxSurge)), MaxUnavailable: new(intstr.Parse(tt.maxUnavailable)),
			}
			for _, node := range []string{"n1", "n2", "n3", "n4"} {
				u.nodes = append(u.nodes, &nodeState{node: node, eligible: true})
			}
			u.nodes = append(u.nodes, &nodeState{node: "away", eligible: true, offline: true}, &nodeState{node: "unwanted"})
			u.readStrategy()
			if got := u.strategy; got.surge != tt.surge || got.unavailable != tt.unavailable {
				t.Errorf("surge, unavailable = %d, %d; want %d, %d", got.surge, got.unavailable, tt.surge, tt.unavailable)
			}
		})
	}
}
