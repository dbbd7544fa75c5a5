package dataplane

import (
	"testing"
	"testing/synctest"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/internal/docker/dockerproject"
)

func TestPublishedPortsAreFreeForDocker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		service := loadBalancerService()
		w.put(service, slice(testEndpoint{addr: "10.64.0.5", node: "n1"}))
		record := &cluster.DockerProject{ObjectMeta: metav1.ObjectMeta{Namespace: service.Namespace, Name: cluster.DockerProjectName, UID: "record"}}

		const published = "invalid IP 80 [10.64.0.5:8080][] false"
		for _, step := range []struct {
			phase dockerproject.Phase
			want  string
		}{{dockerproject.Moved, published}, {dockerproject.OutStopping, ""}, {dockerproject.Returned, ""}, {dockerproject.InStarting, published}} {
			record.Spec.Phase = step.phase
			w.put(record)
			w.expectEqual(string(step.phase), step.want, w.externalFrontends)
		}
	})
}
