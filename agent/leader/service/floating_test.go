package service_test

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/lease"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// use is what the log says of the only address of the pool public.
func use(w *leadertest.World) object.AddressUse {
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

// leaseAddress asks for the address as its node does, and tells whether it is granted.
func leaseAddress(w *leadertest.World, u object.AddressUse, held uint64) bool {
	got, _ := w.Leader().LeaseAddresses(w.Ctx, u.Node, []*skeinv1.AddressClaim{{Address: u.Address.String(), Generation: u.Generation, Held: held}})
	return len(got) == 1
}

func TestAnAddressStaysWithItsNodeAndItsService(t *testing.T) {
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
		first := use(w)
		if first.Node == "" || first.Service != "default/web" || first.Address != netip.MustParseAddr("192.0.2.50") {
			t.Errorf("the log says %+v", first)
			return
		}
		for began := time.Now(); !leaseAddress(w, first, 0); time.Sleep(50 * time.Millisecond) {
			if time.Since(began) > lease.AddressWait { // another may have it since before this leader
				t.Errorf("it is not granted in time")
				return
			}
		}
		held := first.Generation
		first.Unverified = false // the first renewal verifies it
		for range 40 {
			if !leaseAddress(w, first, held) {
				t.Error("it is not renewed")
				return
			}
			time.Sleep(lease.AddressRenew)
		}
		if now := use(w); now != first {
			t.Errorf("it moved though its node asks for it: %+v", now)
		}
		w.StopLeader()
		w.StartLeader() // another leader
		time.Sleep(100 * time.Millisecond)
		if now := use(w); now != first || !leaseAddress(w, first, held) {
			t.Errorf("under another leader: %+v", now)
		}
		second := use(w)
		for began := time.Now(); second == first && time.Since(began) < lease.AddressWait+2*time.Second; second = use(w) { // its agent hangs
			time.Sleep(50 * time.Millisecond)
		}
		if second.Node == first.Node || second.Generation != first.Generation+1 || !leaseAddress(w, second, 0) {
			t.Errorf("though its node is silent: %+v", second)
		}
		if leaseAddress(w, first, held) {
			t.Error("the first node gets it, too")
		}
		if got := reached(w); got != "[192.0.2.50] " {
			t.Errorf("the Service says %s", got)
		}
	})
}
