package dataplane

import (
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
)

func TestPortOnAMissingAddressIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		problems := func() any { return w.dp.missingAddressProblems() }
		w.startPod(memberPod("blog", "app", "blog_default",
			corev1.ContainerPort{ContainerPort: 80, HostPort: 8080, HostIP: "192.0.2.1"},
			corev1.ContainerPort{ContainerPort: 80, HostPort: 8081, HostIP: "192.0.2.10"},
			corev1.ContainerPort{ContainerPort: 80, HostPort: 8082, HostIP: "127.0.0.1"}), blogPod)
		w.expectEqual("with one node",
			"[port 192.0.2.10:8081 of blog is closed, because the host does not have that address; change it in the file, and apply that]", problems)

		w.put(testNode("n1", "192.0.2.1", "10.64.0.0/24"), testNode("n2", "192.0.2.2", "10.64.1.0/24"))
		w.expectEqual("with several nodes", "[]", problems)
	})
}
