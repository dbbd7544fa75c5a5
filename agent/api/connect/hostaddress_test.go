package connect_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object/podspec"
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

func TestStatusReportsLoopbackPortAwayFromItsOrigin(t *testing.T) {
	w := apitest.New(t)
	putNode(w, "n3", corev1.ConditionTrue, "")
	put := func(name, node string, affinity *corev1.Affinity) {
		putWebPod(w, name, func(p *corev1.Pod) {
			metav1.SetMetaDataAnnotation(&p.ObjectMeta, podspec.AnnotationNetworks, "default")
			p.Spec.NodeName = node
			p.Spec.Affinity = affinity
			p.Spec.Containers[0].Ports = []corev1.ContainerPort{{ContainerPort: 80, HostPort: 8080, HostIP: "127.0.0.1"}}
		})
	}
	isOrigin := corev1.NodeSelectorRequirement{Key: corev1.LabelHostname, Operator: corev1.NodeSelectorOpIn, Values: []string{"n3"}}
	preferOrigin := &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{
		PreferredDuringSchedulingIgnoredDuringExecution: []corev1.PreferredSchedulingTerm{
			{Weight: 100, Preference: corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{isOrigin}}},
		},
	}}

	put("web-1", "n2", nil)
	if text := statusText(w); strings.Contains(text, "does not answer") {
		t.Errorf("status reports the port of a service that has not moved from Docker:\n%s", text)
	}

	put("web-2", "n2", preferOrigin)
	const want = "127.0.0.1:8080 does not answer on node n3, where it did in Docker, because the Pod is on n2"
	if text := statusText(w); !strings.Contains(text, want) {
		t.Errorf("got status\n%s\nwant %q", text, want)
	}

	put("web-3", "n3", preferOrigin)
	if text := statusText(w); strings.Contains(text, "does not answer") {
		t.Errorf("status reports a port that another replica opens:\n%s", text)
	}
}
