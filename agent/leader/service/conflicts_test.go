package service_test

import (
	"fmt"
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
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const otherHost = "02:00:00:00:00:07"

// putPoolAndService creates the pool public and the Service web, on nodes in 192.0.2.0/29.
func putPoolAndService(w *leadertest.World, addresses ...string) {
	for i, name := range leadertest.ThreeNodes {
		setAddress(w, name, fmt.Sprint("192.0.2.", i+1))
	}
	w.EditNode("n1", func(n *corev1.Node) {
		n.Status.Addresses = []corev1.NodeAddress{
			{Type: networking.AddressSubnet, Address: "192.0.2.1/29"},
			{Type: networking.AddressSubnet, Address: "192.0.2.4/29"},
			{Type: networking.AddressGateway, Address: "192.0.2.5/32"},
		}
	})
	w.Put(&object.AddressPool{ObjectMeta: metav1.ObjectMeta{Name: "public", UID: "pool"}, Spec: networking.AddressPoolSpec{Addresses: addresses}})
	s := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Namespace: "default", UID: "web"},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Selector: map[string]string{"a": "b"}, Ports: []corev1.ServicePort{{Port: 80}}},
	}
	object.Default(s)
	w.Put(s)
}

// renewFor renews the lease on the pool's address for d, as the address's node would. It reports a
// conflict with another host if the address equals inUse.
func renewFor(w *leadertest.World, d time.Duration, inUse string) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(lease.AddressRenew) {
		u := poolUse(w)
		claim := &skeinv1.AddressClaim{Address: u.Address.String(), Generation: u.Generation, Held: u.Generation}
		if claim.GetAddress() == inUse {
			claim.Conflict = otherHost
		}
		w.Leader().LeaseAddresses(w.Ctx, u.Node, []*skeinv1.AddressClaim{claim})
	}
}

func wantIngress(w *leadertest.World, prefix, reason string) {
	w.T.Helper()
	if got := ingressStatus(w); !strings.HasPrefix(got, prefix) || !strings.Contains(got, reason) {
		w.T.Errorf("the Service shows %q, want %q and %q", got, prefix, reason)
	}
}

func poolProblems(w *leadertest.World) []string {
	pool := leadertest.Decode[object.AddressPool](w, leadertest.MustGet(w, state.Key{Kind: object.KindAddressPool, Name: "public"}))
	return object.KindsByName[object.KindAddressPool].Health(pool, nil).Problems
}

func TestPoolSkipsReservedAddresses(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		putPoolAndService(w, "192.0.2.7", "192.0.2.0-6")
		renewFor(w, 2*time.Second, "")
		wantIngress(w, "[192.0.2.6]", "")
	})
}

func TestConflictingAddressIsReplaced(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		putPoolAndService(w, "192.0.2.50-51")
		time.Sleep(100 * time.Millisecond)
		wantIngress(w, "[]", "")
		renewFor(w, 2*time.Second, "192.0.2.50")
		wantIngress(w, "[192.0.2.51]", "")
		if n := w.Events("web")["AddressConflict"]; n != 1 {
			t.Errorf("got %d AddressConflict events, want 1", n)
		}
	})
}

func TestAddressConflictIsReportedUntilResolved(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		putPoolAndService(w, "192.0.2.50")
		renewFor(w, 40*time.Second, "192.0.2.50")
		wantIngress(w, "[]", "192.0.2.50 is in use by another host ("+otherHost+")")
		renewFor(w, 40*time.Second, "")
		wantIngress(w, "[192.0.2.50]", "")

		renewFor(w, 2*time.Second, "192.0.2.50") // this time the Service had the address before the other host
		wantIngress(w, "[192.0.2.50]", "")
		if got := poolProblems(w); len(got) != 1 || !strings.Contains(got[0], otherHost) {
			t.Errorf("problems = %q, want the conflict", got)
		}
		renewFor(w, 2*time.Second, "")
		if got := poolProblems(w); len(got) != 0 {
			t.Errorf("problems after the conflict = %q, want none", got)
		}
	})
}
