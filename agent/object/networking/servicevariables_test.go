package networking

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
)

func TestServiceVariablesMatchKubernetes(t *testing.T) {
	s := &corev1.Service{}
	s.Name = "redis-primary"
	s.Spec.Type = corev1.ServiceTypeClusterIP
	s.Spec.ClusterIP = "10.96.0.11"
	s.Spec.Ports = []corev1.ServicePort{{Name: "db", Port: 6379, Protocol: corev1.ProtocolTCP}, {Name: "dns-udp", Port: 53, Protocol: corev1.ProtocolUDP}}
	want := [][2]string{
		{"REDIS_PRIMARY_SERVICE_HOST", "10.96.0.11"},
		{"REDIS_PRIMARY_SERVICE_PORT", "6379"},
		{"REDIS_PRIMARY_SERVICE_PORT_DB", "6379"},
		{"REDIS_PRIMARY_SERVICE_PORT_DNS_UDP", "53"},
		{"REDIS_PRIMARY_PORT", "tcp://10.96.0.11:6379"},
		{"REDIS_PRIMARY_PORT_6379_TCP", "tcp://10.96.0.11:6379"},
		{"REDIS_PRIMARY_PORT_6379_TCP_PROTO", "tcp"},
		{"REDIS_PRIMARY_PORT_6379_TCP_PORT", "6379"},
		{"REDIS_PRIMARY_PORT_6379_TCP_ADDR", "10.96.0.11"},
		{"REDIS_PRIMARY_PORT_53_UDP", "udp://10.96.0.11:53"},
		{"REDIS_PRIMARY_PORT_53_UDP_PROTO", "udp"},
		{"REDIS_PRIMARY_PORT_53_UDP_PORT", "53"},
		{"REDIS_PRIMARY_PORT_53_UDP_ADDR", "10.96.0.11"},
	}
	if diff := cmp.Diff(want, ServiceVariables(s)); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	s.Spec.ClusterIP = corev1.ClusterIPNone
	if got := ServiceVariables(s); got != nil {
		t.Errorf("headless Service: got %v, want nil", got)
	}
}
