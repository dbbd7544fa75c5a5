package service_test

import (
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

func TestServiceWaitsForPool(t *testing.T) {
	const outside = "192.0.2.50 is not in any AddressPool; add it to a pool, or remove it from the Service"
	for name, tt := range map[string]struct {
		spec          corev1.ServiceSpec
		before, after string
	}{
		"loadBalancerIP":       {corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, LoadBalancerIP: "192.0.2.50"}, "[] " + outside, "[192.0.2.50] "},
		"externalIPs":          {corev1.ServiceSpec{ExternalIPs: []string{"192.0.2.50"}}, "[] " + outside, "[] "},
		"externalIPs on nodes": {corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, ExternalIPs: []string{"192.0.2.50"}}, "[192.0.2.1] " + outside, "[192.0.2.1] "},
	} {
		t.Run(name, func(t *testing.T) {
			leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
				setAddress(w, "n1", "192.0.2.1")
				s := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "web"}, Spec: tt.spec}
				s.Spec.Ports = []corev1.ServicePort{{Port: 80}}
				object.Default(s)
				w.Put(s)
				w.Settle()
				if ingressStatus(w) != tt.before {
					w.T.Errorf("without a pool: got %s, want %s", ingressStatus(w), tt.before)
				}
				pool := &object.AddressPool{ObjectMeta: metav1.ObjectMeta{Name: "public", UID: "pool"}, Spec: networking.AddressPoolSpec{Addresses: []string{"192.0.2.60"}}}
				w.Put(pool)
				time.Sleep(time.Second)
				if ingressStatus(w) != tt.before || poolUse(w).Service != "" {
					w.T.Errorf("with another pool: got %s and the use %+v, want %s", ingressStatus(w), poolUse(w), tt.before)
				}
				row, _ := w.Store.Get(state.Key{Kind: object.KindService, Namespace: "default", Name: "web"})
				stored, err := object.DecodeAny(row)
				if err != nil {
					w.T.Fatal(err)
				}
				if problems := object.KindOf(stored).Health(stored, nil).Problems; len(problems) != 1 || !strings.HasSuffix(problems[0], outside) {
					w.T.Errorf("status reports %q", problems)
				}

				pool.Spec.Addresses = []string{"192.0.2.50"}
				w.Put(pool)
				time.Sleep(100 * time.Millisecond)
				use := poolUse(w)
				for start := time.Now(); time.Since(start) < lease.AddressWait+time.Second; time.Sleep(lease.AddressRenew) {
					if leaseAddress(w, use, 0) {
						leaseAddress(w, use, use.Generation)
					}
				}
				if use.Service != "default/web" || ingressStatus(w) != tt.after {
					w.T.Errorf("once a pool has the address: got %s and the use %+v, want %s", ingressStatus(w), use, tt.after)
				}
			})
		})
	}
}
