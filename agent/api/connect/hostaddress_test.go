package connect_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
)

func TestStatusReportsPortOnAnotherNodesAddress(t *testing.T) {
	w := apitest.New(t)
	put := func(name, node string) {
		putWebPod(w, name, func(p *corev1.Pod) {
			p.Spec.NodeName = node
			p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 8080, HostIP: "192.0.2.3"}}
		})
	}
	put("web-1", "n2")
	putNode(w, "n3", corev1.ConditionTrue, "")
	n := nodeNamed(w, "n3")
	n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "192.0.2.3"}}
	w.Put(n)
	const want = "192.0.2.3:8080 does not answer, because the address belongs to node n3 and the Pod is on n2"
	if text := statusText(w); !strings.Contains(text, want) {
		t.Errorf("got status\n%s\nwant %q", text, want)
	}
	put("web-2", "n3")
	if text := statusText(w); strings.Contains(text, "does not answer") {
		t.Errorf("status reports a port that another replica opens:\n%s", text)
	}
}
