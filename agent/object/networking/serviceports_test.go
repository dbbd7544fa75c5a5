package networking

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
)

// Patroni creates a Service without ports only to keep its Endpoints from being deleted.
func TestServiceWithoutPortsNeedsNoEndpoints(t *testing.T) {
	svc := &corev1.Service{Spec: corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone}}
	if got := NoEndpointsReason(svc, nil); got != "" {
		t.Errorf("without ports: got %q, want no problem", got)
	}
	svc.Spec.Ports = []corev1.ServicePort{{Port: 5432}}
	if NoEndpointsReason(svc, nil) == "" {
		t.Error("with a port: got no problem")
	}
}
