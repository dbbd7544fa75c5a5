package hostfirewall

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/project/composenet"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	"github.com/skein-dev/skein/runtime/firewall"
)

func storeWith(t *testing.T, objects ...object.Object) *state.Store {
	t.Helper()
	txn := &logv1.Txn{}
	for _, obj := range objects {
		obj.SetUID(types.UID(obj.GetName()))
		op, err := object.Put(obj, 0)
		if err != nil {
			t.Fatal(err)
		}
		txn.Ops = append(txn.Ops, op)
	}

	store := state.New()
	if err := store.Apply(1, txn); err != nil {
		t.Fatal(err)
	}
	return store
}

func TestRestrictedPortsOfANode(t *testing.T) {
	published := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: "home", Name: "web-published"},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, Ports: []corev1.ServicePort{{Port: 8081}}},
	}
	onHostNetwork := &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "home", Name: "hub"},
		Spec:       corev1.PodSpec{NodeName: "n2", HostNetwork: true},
	}
	store := storeWith(t, published, onHostNetwork)
	port := func(number uint16, direct bool) []publishedPort {
		return []publishedPort{{Port: firewall.Port{Protocol: "tcp", Number: number}, Namespace: "home", Target: number, Direct: direct}}
	}

	for _, tt := range []struct {
		name, node string
		relayed    bool
		want       []publishedPort
	}{
		{name: "the origin", node: "n1", want: port(8081, false)},
		{name: "an origin that relays", node: "n1", relayed: true, want: port(8081, true)},
		{name: "the node of a Pod on the host network", node: "n2", want: port(8123, true)},
		{name: "another node", node: "n3"},
	} {
		origin := &composenet.Origin{
			Node: "n1", Relayed: tt.relayed, RestrictedPorts: []composenet.Port{{Number: 8081, Protocol: "TCP"}, {Number: 8123, Protocol: "TCP"}},
		}
		k := &Keeper{cfg: Config{Node: tt.node, Store: store}}
		if diff := cmp.Diff(tt.want, k.restrictedPortsOf("home", origin)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tt.name, diff)
		}
	}
}
