package service_test

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/cluster/lease"
	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// poolUse returns the stored use of the only address of the pool "public".
func poolUse(w *leadertest.World) object.AddressUse {
	row, _ := w.Store.Get(state.Key{Kind: object.KindAddressPool, Name: "public"})
	p, err := object.Decode[object.AddressPool](row)
	if err != nil {
		w.T.Fatal(err)
	}
	if len(p.Status.Uses) == 0 {
		return object.AddressUse{}
	}
	return p.Status.Uses[0]
}

// leaseAddress requests the lease on an address on behalf of its node, and reports whether the
// lease was granted.
func leaseAddress(w *leadertest.World, u object.AddressUse, held uint64) bool {
	got, _ := w.Leader().LeaseAddresses(w.Ctx, u.Node, []*skeinv1.AddressClaim{{Address: u.Address.String(), Generation: u.Generation, Held: held}})
	return len(got) == 1
}

func TestAddressLeaseAndFailover(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2", "n3"}, func(w *leadertest.World) {
		for i, name := range []string{"n1", "n2", "n3"} {
			setAddress(w, name, fmt.Sprint("192.0.2.", i+1))
		}
		w.Put(&object.AddressPool{ObjectMeta: metav1.ObjectMeta{Name: "public", UID: "pool"}, Spec: networking.AddressPoolSpec{Addresses: []string{"192.0.2.50"}}})
		s := &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "web"},
			Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Selector: map[string]string{"a": "b"}, Ports: []corev1.ServicePort{{Port: 80}}},
		}
		object.Default(s)
		w.Put(s)
		time.Sleep(100 * time.Millisecond)
		first := poolUse(w)
		if first.Node == "" || first.Service != "default/web" || first.Address != netip.MustParseAddr("192.0.2.50") {
			t.Errorf("got address use %+v, want 192.0.2.50 for default/web on some node", first)
			return
		}
		for start := time.Now(); !leaseAddress(w, first, 0); time.Sleep(50 * time.Millisecond) {
			if time.Since(start) > lease.AddressWait { // a previous leader may have leased the address to another node
				t.Errorf("lease was not granted in time")
				return
			}
		}
		held := first.Generation
		first.Unverified = false // the first renewal verifies the address
		for range 40 {
			if !leaseAddress(w, first, held) {
				t.Error("lease was not renewed")
				return
			}
			time.Sleep(lease.AddressRenew)
		}
		if cur := poolUse(w); cur != first {
			t.Errorf("address moved although its node renews the lease: %+v", cur)
		}
		w.StopLeader()
		w.StartLeader() // a new term
		time.Sleep(100 * time.Millisecond)
		if cur := poolUse(w); cur != first || !leaseAddress(w, first, held) {
			t.Errorf("address moved or was refused after a leader change: %+v", cur)
		}
		second := poolUse(w)
		for start := time.Now(); second == first && time.Since(start) < lease.AddressWait+2*time.Second; second = poolUse(w) { // the agent hangs
			time.Sleep(50 * time.Millisecond)
		}
		if second.Node == first.Node || second.Generation != first.Generation+1 || !leaseAddress(w, second, 0) {
			t.Errorf("address did not fail over from the unresponsive node: %+v", second)
		}
		if leaseAddress(w, first, held) {
			t.Error("the previous node was granted the lease too")
		}
		if got := ingressStatus(w); got != "[192.0.2.50] " {
			t.Errorf("got Service status %s, want [192.0.2.50]", got)
		}
	})
}
