package dataplane

import (
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

func TestOriginKeepsALoopbackPortOpen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		endpoints := w.endpointsOf(loadbalancer.Frontend{Addr: localhost, Protocol: loadbalancer.TCP, Port: 8080})
		movedFrom := func(node string) {
			w.put(project("default", composenet.ProjectSpec{Origin: &composenet.Origin{Node: node}}))
		}
		names := composeService()
		names.Annotations[composenet.AnnotationLoopbackPorts] = "127.0.0.1:8080=80/TCP"
		w.put(names, slice(testEndpoint{addr: "10.64.1.1", node: "n2"}))

		movedFrom("n3")
		w.expectEqual("on another node than the origin", "", w.relayPorts)

		movedFrom("n1")
		w.expectEqual("the relay's port", "127.0.0.1:8080/TCP>127.0.0.1:8080", w.relayPorts)
		w.expectEqual("a Pod elsewhere", "[10.64.1.1:80]", endpoints)

		local := memberPod("default", "web", "front", corev1.ContainerPort{ContainerPort: 80, HostPort: 8080, HostIP: "127.0.0.1"})
		w.startPod(local, webPod)
		w.put(slice(testEndpoint{addr: webPod, node: "n1"}))
		w.expectEqual("the Pod has returned", "[10.64.0.1:80]", endpoints)

		w.endPod(local)
		w.put(slice())
		w.expectEqual("without a Pod", "", w.relayPorts)
	})
}
