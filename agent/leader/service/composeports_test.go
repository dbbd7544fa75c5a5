package service_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
)

func TestPublishedPortsUseNodesIfPoolIsExhausted(t *testing.T) {
	const exhausted = "[] no free address: AddressPool public is exhausted (size 1)"
	compose := map[string]string{networking.AnnotationComposePorts: "true"}

	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		publish := func(name string, port int32, annotations map[string]string) {
			s := &corev1.Service{
				ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name), Annotations: annotations},
				Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: []corev1.ServicePort{{Port: port}}},
			}
			object.Default(s)
			w.Put(s)
			time.Sleep(time.Second)
		}
		expectWeb := func(when, want string) {
			if got := ingressStatus(w); got != want {
				w.T.Errorf("%s: got %q, want %q", when, got, want)
			}
		}

		setAddress(w, "n1", "192.0.2.1")
		w.Put(&object.AddressPool{
			ObjectMeta: metav1.ObjectMeta{Name: "public", UID: "pool"},
			Spec:       networking.AddressPoolSpec{Addresses: []string{"192.0.2.50"}},
		})
		publish("first", 8080, compose)
		if got := poolUse(w).Service; got != "default/first" {
			w.T.Fatalf("the free address belongs to %q, want default/first", got)
		}

		publish("web", 8080, nil)
		expectWeb("without Compose", exhausted)

		publish("second", 8080, compose)
		publish("web", 8080, compose)
		expectWeb("while the port is in use", exhausted+", and service default/second is using port 8080/TCP on every node; publish a different host port")

		publish("second", 8081, compose)
		expectWeb("once the port is free", "[192.0.2.1] ")
	})
}
