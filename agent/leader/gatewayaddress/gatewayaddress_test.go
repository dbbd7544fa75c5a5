package gatewayaddress_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
)

type leaderLog struct{ controller.Consensus }

func (leaderLog) IsLeader() bool { return true }

func run(t *testing.T, test func(*leadertest.World)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := leadertest.New(t, "n1")
		defer w.Close()
		w.Configure(func(c *leader.Config) {
			objects := store.New(store.Config{Log: leaderLog{c.Consensus}, Now: time.Now, UID: c.UID})
			c.Objects = func() *store.Store { return objects }
		})
		w.Put(&object.Custom{
			TypeMeta:   metav1.TypeMeta{APIVersion: "gateway.networking.k8s.io/v1", Kind: "GatewayClass"},
			ObjectMeta: metav1.ObjectMeta{Name: "skein", UID: "class"}, Definition: builtin.GatewayClasses,
			Content: map[string]any{"spec": map[string]any{"controllerName": ingress.Controller}},
		})
		w.Join("n1")
		w.StartLeader()
		test(w)
	})
}

func addressKey(gateway string) state.Key {
	return state.Key{Kind: object.KindGatewayAddress, Name: ingress.GatewayAddressName("default", gateway)}
}

func serviceKey(name string) state.Key {
	return state.Key{Kind: object.KindService, Namespace: "default", Name: name}
}

func status(w *leadertest.World, gateway string) ingress.GatewayAddressStatus {
	w.Sleep(10 * time.Second)
	return leadertest.Decode[ingress.GatewayAddress](w, leadertest.MustGet(w, addressKey(gateway))).Status
}

// put writes a Gateway, and returns the status of its GatewayAddress.
func put(w *leadertest.World, gateway, address string, ports ...int64) ingress.GatewayAddressStatus {
	var listeners []any
	for _, port := range ports {
		listeners = append(listeners, map[string]any{"name": fmt.Sprint("p", port), "port": port, "protocol": "HTTP"})
	}
	w.Put(&object.Custom{
		TypeMeta:   metav1.TypeMeta{APIVersion: "gateway.networking.k8s.io/v1", Kind: "Gateway"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: gateway, UID: "gateway", Annotations: map[string]string{ingress.AnnotationAddress: address}},
		Definition: builtin.Gateways,
		Content:    map[string]any{"spec": map[string]any{"gatewayClassName": "skein", "listeners": listeners}},
	})
	return status(w, gateway)
}

func remove(w *leadertest.World, gateway string) {
	w.Delete(state.Key{Kind: builtin.Gateways, Namespace: "default", Name: gateway})
}

func TestOwnAddress(t *testing.T) {
	run(t, func(w *leadertest.World) {
		a, b := put(w, "a", ingress.AddressClusterIP, 80), put(w, "1.b", ingress.AddressClusterIP, 80)
		if a.Problem+b.Problem != "" || a.Service != "a-gateway" || a.Addresses[0] == b.Addresses[0] || a.Ports[0].Local == b.Ports[0].Local {
			t.Fatalf("got %+v and %+v, want different addresses and listeners", a, b)
		}
		if more := put(w, "a", ingress.AddressClusterIP, 80, 8080); len(more.Ports) != 2 || more.Ports[0] != a.Ports[0] || more.Addresses[0] != a.Addresses[0] {
			t.Errorf("got %+v after adding a port to %+v, want the first port unchanged", more, a)
		}
		w.Delete(serviceKey(a.Service))
		remove(w, "1.b")
		w.Sleep(10 * time.Second)
		_, hasA := w.Store.Get(serviceKey(a.Service))
		if _, hasB := w.Store.Get(serviceKey(b.Service)); !hasA || hasB {
			t.Errorf("Services exist: %v and %v, want the first to be recreated and the second deleted", hasA, hasB)
		}
	})
}

func TestNodePortHasOneOwner(t *testing.T) {
	run(t, func(w *leadertest.World) {
		w.Put(&object.AddressPool{ObjectMeta: metav1.ObjectMeta{Name: "pool", UID: "pool"}})
		a, b := put(w, "a", ingress.AddressRouter, 8080), put(w, "b", ingress.AddressRouter, 8080)
		if len(a.Ports) != 1 || len(b.Ports) != 0 || !strings.Contains(b.Problem, "a-gateway") {
			t.Fatalf("got %+v and %+v, want only the first Gateway to have the port", a, b)
		}
		if svc := leadertest.Decode[corev1.Service](w, leadertest.MustGet(w, serviceKey(a.Service))); !networking.OnNodes(svc, true) {
			t.Errorf("the Service is not on the nodes' addresses: %+v", svc)
		}
		put(w, "a", ingress.AddressClusterIP, 8080)
		if b := status(w, "b"); len(b.Ports) != 1 {
			t.Errorf("got %+v, want the second Gateway to get the released port", b)
		}
	})
}

func TestOtherServiceIsLeftAlone(t *testing.T) {
	run(t, func(w *leadertest.World) {
		w.Put(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "a-gateway", UID: "mine"}})
		if a := put(w, "a", ingress.AddressClusterIP, 80); a.Service != "" || !strings.Contains(a.Problem, "already exists") {
			t.Errorf("got %+v, want a problem and no Service", a)
		}
		remove(w, "a")
		w.Sleep(time.Minute)
		leadertest.MustGet(w, serviceKey("a-gateway"))
	})
}
