package service_test

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// ingressStatus returns the external addresses of the Service "web", followed by the reason if it
// is unreachable.
func ingressStatus(w *leadertest.World) string {
	row, _ := w.Store.Get(state.Key{Kind: object.KindService, Namespace: "default", Name: "web"})
	s, err := object.Decode[corev1.Service](row)
	if err != nil {
		w.T.Fatal(err)
	}
	return fmt.Sprint(networking.IngressAddresses(s), " ", networking.UnreachableReason(s))
}

// setAddress sets a node's advertised address.
func setAddress(w *leadertest.World, name, addr string, change ...func(*corev1.Node)) {
	key := state.Key{Kind: object.KindNode, Name: name}
	row, _ := w.Store.Get(key)
	n, err := object.Decode[corev1.Node](row)
	if err != nil {
		w.T.Fatal(err)
	}
	n.Annotations = map[string]string{object.AnnotationAdvertise: addr + ":7373"}
	for _, f := range change {
		f(n)
	}
	w.Put(n)
}

func TestIngressListsEligibleNodes(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		for i, name := range []string{"n1", "n2", "n3"} {
			setAddress(w, name, fmt.Sprint("192.0.2.", i+1))
		}
		s := &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "web"},
			Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Selector: map[string]string{"a": "b"}, Ports: []corev1.ServicePort{{Port: 80}}},
		}
		object.Default(s)
		w.Put(s)
		check := func(desc, want string) {
			t.Helper()
			w.Settle()
			if ingressStatus(w) != want {
				t.Errorf("%s: got %s, want %s", desc, ingressStatus(w), want)
			}
		}
		check("initially", "[192.0.2.1 192.0.2.2 192.0.2.3] ")
		setAddress(w, "n2", "192.0.2.2", func(n *corev1.Node) {
			n.Status.Addresses = append(n.Status.Addresses, networking.Listener{Port: 80, Protocol: corev1.ProtocolTCP, Program: "nginx"}.Address())
		})
		check("process takes the port later", "[192.0.2.1 192.0.2.2 192.0.2.3] ")
		exclude := func(n *corev1.Node) { n.Labels = map[string]string{corev1.LabelNodeExcludeBalancers: "true"} }
		setAddress(w, "n2", "192.0.2.2", exclude)
		check("one node excluded", "[192.0.2.1 192.0.2.3] ")
		setAddress(w, "n1", "192.0.2.1", exclude)
		setAddress(w, "n3", "192.0.2.3", exclude)
		check("all nodes excluded", "[] all ready nodes have the label "+
			"node.kubernetes.io/exclude-from-external-load-balancers; remove it from at least one")
	})
}

func TestServiceGetsReleasedPort(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		setAddress(w, "n1", "192.0.2.1")
		newLoadBalancer := func(name string) *corev1.Service {
			s := &corev1.Service{
				ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", UID: types.UID(name)},
				Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Selector: map[string]string{"a": "b"}, Ports: []corev1.ServicePort{{Port: 80}}},
			}
			object.Default(s)
			return s
		}
		first, second := newLoadBalancer("first"), newLoadBalancer("web")
		w.Put(first)
		networking.AwaitPorts(second, networking.ReasonPortTaken, "service default/first is using port 80/TCP on every node", metav1.Now())
		w.Put(second)
		w.Settle()
		if ingressStatus(w) != "[] service default/first is using port 80/TCP on every node; this Service gets its "+
			"address once the other Service is deleted" {
			t.Errorf("while the other Service exists: got %s, want no address and the port conflict", ingressStatus(w))
		}
		if got := w.Events("web"); got["NotReachable"] != 1 {
			t.Errorf("got Events %v, want one that explains the missing address", got)
		}
		w.Delete(state.Key{Kind: object.KindService, Namespace: "default", Name: "first"})
		w.Settle()
		if ingressStatus(w) != "[192.0.2.1] " {
			t.Errorf("after deleting the other Service: got %s, want [192.0.2.1]", ingressStatus(w))
		}
	})
}
