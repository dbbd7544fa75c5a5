package metrics

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// The alert SkeinServiceWithoutEndpoints fires only if a Service has unready endpoints.
func TestPendingPodsCountAsUnreadyEndpoints(t *testing.T) {
	t.Parallel()
	web := map[string]string{"app": "web"}
	pod := func(namespace string, labels map[string]string, status corev1.PodStatus) object.Object {
		return &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Labels: labels}, Status: status}
	}
	pending := corev1.PodStatus{Phase: corev1.PodPending}
	counts := new([2]int)
	countPendingEndpoints(map[state.Key]*[2]int{{Namespace: "a", Name: "web"}: counts}, map[string][]object.Object{
		object.KindService: {&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "web"}, Spec: corev1.ServiceSpec{Selector: web}}},
		object.KindPod: {
			pod("a", web, pending), pod("b", web, pending), pod("a", nil, pending),
			pod("a", web, corev1.PodStatus{Phase: corev1.PodFailed}),
			pod("a", web, corev1.PodStatus{Phase: corev1.PodPending, PodIP: "10.64.0.2"}), // already counted through its EndpointSlice
		},
	})
	if *counts != [2]int{1, 0} {
		t.Errorf("unready and ready endpoints = %v, want [1 0]", *counts)
	}
}
