package dataplane

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

func TestGatewayServiceLeadsToLocalRouter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		addr, local := netip.MustParseAddr("10.96.0.7"), netip.MustParseAddr("10.64.0.1")
		svc := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: "web-gateway", Namespace: "default"}}
		svc.Spec.ClusterIP = addr.String()
		svc.Spec.Ports = []corev1.ServicePort{{Port: 80}}
		object.Default(svc)
		policy := &object.ResolvedNetworkPolicy{ObjectMeta: metav1.ObjectMeta{Name: "fence", Namespace: "default"}}
		policy.Spec.Egress = &[]object.ResolvedRule{{Blocks: []string{"10.96.0.7/32"}}}
		w.put(svc, policy)
		if err := w.dp.Admit(t.Context(), pod("web", nil), local); err != nil {
			t.Fatal(err)
		}
		g := &ingress.GatewayAddress{ObjectMeta: metav1.ObjectMeta{Name: "g"}, Spec: ingress.GatewayAddressSpec{Namespace: "default"}}
		g.Status.Addresses = []string{addr.String()}
		g.Status.Ports = []ingress.BoundPort{{GatewayPort: ingress.GatewayPort{Port: 80}, Local: 61100}}
		for _, tt := range []struct{ service, want string }{{"web-gateway", "[169.254.53.80:61100] 2"}, {"other", "[] 2"}} {
			g.Status.Service = tt.service
			w.put(g)
			synctest.Wait()
			cfg := w.table.Config()
			front := cfg.Frontends[loadbalancer.Frontend{Addr: addr, Protocol: loadbalancer.TCP, Port: 80}]
			if got := fmt.Sprint(front.Endpoints, len(cfg.Policy.Egress[local].Rules)); got != tt.want {
				t.Errorf("Gateway with service %s: got endpoints and number of egress rules %s, want %s", tt.service, got, tt.want)
			}
		}
	})
}
