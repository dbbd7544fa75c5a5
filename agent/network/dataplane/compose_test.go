package dataplane

import (
	"net/netip"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

func composeService() *corev1.Service {
	s := web()
	s.Spec.Type = corev1.ServiceTypeClusterIP
	s.Spec.Ports = nil
	s.Annotations = map[string]string{networking.AnnotationAllPorts: "true", networking.AnnotationNetworkNames: "front/web"}
	return s
}

func TestAllPortsServicePrefersHealthyPods(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		endpoints := w.endpointsOf(loadbalancer.Frontend{Addr: vip.Addr})
		starting := testEndpoint{addr: "10.64.0.2", node: "n1", unready: true}
		w.put(composeService())
		w.expectEqual("without Pods", "[]", endpoints)
		w.put(slice(starting))
		w.expectEqual("only an unhealthy Pod", "[10.64.0.2:0]", endpoints)
		w.put(slice(testEndpoint{addr: "10.64.0.1", node: "n1"}, starting))
		w.expectEqual("a healthy Pod", "[10.64.0.1:0]", endpoints)
		w.put(slice(testEndpoint{addr: "10.64.0.1", node: "n1", terminating: true}, starting))
		w.expectEqual("the healthy Pod has stopped", "[10.64.0.2:0]", endpoints)
	})
}

func TestReplicasHaveStableAddresses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		s := composeService()
		name := func() any { return w.names.Entries()[object.KeyOf(s).String()].Scope.Records[0].Addrs }
		second := w.endpointsOf(loadbalancer.Frontend{Addr: loadbalancer.ReplicaAddr(vip.Addr, 2)})
		w.put(s, slice(testEndpoint{addr: "10.64.0.1", node: "n1"}, testEndpoint{addr: "10.64.0.2", node: "n1"}))
		w.expectEqual("two replicas", "[240.1.0.7 240.2.0.7]", name)
		w.expectEqual("the second address", "[10.64.0.2:0]", second)
		w.put(slice(testEndpoint{addr: "10.64.0.1", node: "n1"}, testEndpoint{addr: "10.64.0.3", node: "n1", unready: true}))
		w.expectEqual("one healthy replica", "[10.96.0.7]", name)
		w.expectEqual("the second address falls back to the Service", "nothing", second)
	})
}

func TestAliasesFollowPodsAndServices(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		aliases := func() any { return w.table.Config().Aliases }
		s := composeService()
		w.put(s, slice(testEndpoint{addr: "10.64.1.1", node: "n2"}))
		for addr, network := range map[string]string{"10.64.0.5": "front", "10.64.0.6": "back"} {
			pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Annotations: map[string]string{podspec.AnnotationNetworks: network}}}
			pod.UID = types.UID(addr)
			if err := w.dp.Admit(t.Context(), pod, netip.MustParseAddr(addr)); err != nil {
				t.Fatal(err)
			}
		}
		w.expectEqual("DNS clients", 2, func() any { return len(w.names.Clients()) })
		w.expectEqual("one replica", "[{10.64.0.5 10.96.0.7 10.96.0.7 [10.64.1.1]}]", aliases)
		s.Annotations[networking.AnnotationNetworkAddresses] = "front/172.20.0.5"
		w.put(s, slice(testEndpoint{addr: "10.64.1.1", node: "n2"}, testEndpoint{addr: "10.64.1.2", node: "n2"}))
		w.expectEqual("two replicas and a fixed address", "[{10.64.0.5 10.96.0.7 172.20.0.5 []}]", aliases)
		w.remove(s)
		w.expectEqual("after the Service is deleted", "[]", aliases)
	})
}
