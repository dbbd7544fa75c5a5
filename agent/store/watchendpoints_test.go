package store

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// The Endpoints of a Service with a selector are not stored, but Watch must still report them.
func TestWatchDerivedEndpoints(t *testing.T) {
	s := withNetwork(t)
	kind, _ := object.Lookup("endpoints")
	svc, err := object.Decode[corev1.Service](mustGet(t, s, state.Key{Kind: object.KindService, Namespace: "default", Name: "web"}))
	if err != nil {
		t.Fatal(err)
	}
	controls := true
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta: metav1.ObjectMeta{
			Name: "web-a", Namespace: "default", UID: "slice", Labels: map[string]string{object.LabelServiceName: "web"},
			OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Service", Name: "web", UID: svc.UID, Controller: &controls}},
		},
		AddressType: discoveryv1.AddressTypeIPv4, Endpoints: []discoveryv1.Endpoint{{Addresses: []string{"10.64.0.4"}}},
	}
	step := 0
	for events, err := range s.Watch(t.Context(), kind, "default", func(row *state.Row) *state.Row { return row }) {
		if err != nil {
			t.Fatal(err)
		}
		if len(events.Put)+len(events.Deleted) == 0 {
			continue
		}

		step++
		switch step {
		case 1:
			if len(events.Put) != 1 || events.Put[0].Key.Name != "web" || len(endpointAddresses(t, events.Put[0])) > 0 {
				t.Fatalf("initial event has %d puts, want 1 without addresses", len(events.Put))
			}
			put(t, s, slice, 0)
		case 2:
			if got := endpointAddresses(t, events.Put[0]); len(got) != 1 || got[0].IP != "10.64.0.4" {
				t.Fatalf("addresses = %v, want 10.64.0.4", got)
			}
			service, _ := object.Lookup("service")
			if _, err := s.deleteNamed(t.Context(), service, "default", "web", -1); err != nil {
				t.Fatal(err)
			}
		default:
			if len(events.Deleted) != 1 || events.Deleted[0].Key.Name != "web" {
				t.Errorf("after deleting the Service: got %d deletes and %d puts, want the deletion of web", len(events.Deleted), len(events.Put))
			}
			return
		}
	}
}

func mustGet(t *testing.T, s *Store, key state.Key) *state.Row {
	t.Helper()
	row, ok := s.state().Get(key)
	if !ok {
		t.Fatalf("%s not found", key)
	}
	return row
}

func endpointAddresses(t *testing.T, row *state.Row) (out []corev1.EndpointAddress) {
	t.Helper()
	e, err := object.Decode[object.Endpoints](row)
	if err != nil {
		t.Fatal(err)
	}
	for _, subset := range e.Subsets {
		out = append(out, subset.Addresses...)
	}
	return out
}
