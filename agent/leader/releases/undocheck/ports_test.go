package undocheck

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/releases/plan"
	"github.com/skein-dev/skein/agent/object/release"
)

func service(name string, serviceType corev1.ServiceType, ports ...int32) *corev1.Service {
	s := &corev1.Service{TypeMeta: metav1.TypeMeta{Kind: "Service"}, ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.ServiceSpec{Type: serviceType}}
	for _, port := range ports {
		s.Spec.Ports = append(s.Spec.Ports, corev1.ServicePort{Port: port, Protocol: corev1.ProtocolTCP})
	}
	return s
}

func TestUndoNamesThePortsThatItOpens(t *testing.T) {
	const public = corev1.ServiceTypeLoadBalancer
	got := openedPortWarnings(&target{
		undo:  release.Undo{To: 3},
		saved: plan.Objects{service("web", public, 80, 8080), service("db", public, 5432), service("cache", corev1.ServiceTypeClusterIP, 6379), service("mail", public, 25)},
		live:  plan.Objects{service("web", public, 80), service("mail", public, 25, 587)},
	})

	want := []string{
		`service "web" exposes 8080/TCP again, as it did in release 3`,
		`service "db" exposes 5432/TCP again, as it did in release 3`,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}
