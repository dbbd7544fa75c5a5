package store

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// withNetwork returns a Store with a node, an AddressPool, a Pod in each of two namespaces, and two
// Services.
func withNetwork(t *testing.T) *Store {
	t.Helper()
	s := withDefault(t)
	for _, obj := range []object.Object{
		&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1", UID: "n1", Annotations: map[string]string{object.AnnotationAdvertise: "192.0.2.1:7373"}}, Status: corev1.NodeStatus{Addresses: []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "198.51.100.1"}}}},
		&object.AddressPool{ObjectMeta: metav1.ObjectMeta{Name: "public", UID: "p"}, Spec: networking.AddressPoolSpec{Addresses: []string{"192.0.2.50-59"}}},
		&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "other", UID: "o"}},
		&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "own", Namespace: "default", UID: "a"}, Status: corev1.PodStatus{PodIP: "10.64.0.4"}},
		&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "foreign", Namespace: "other", UID: "b"}, Status: corev1.PodStatus{PodIP: "10.64.0.5"}},
	} {
		put(t, s, obj, 0)
	}
	if _, err := s.Apply(t.Context(), admin, manifests(t, `
{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {ports: [{port: 5432}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
`), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	return s
}

func TestManualEndpointsRejectClusterAddresses(t *testing.T) {
	s := withNetwork(t)
	denied := errors.New("not an administrator")
	for _, tt := range []struct {
		by                     Writer
		service, addr, wantErr string
	}{
		{admin, "db", "198.51.100.7", ""},
		{admin, "db", "10.64.0.4", ""},
		{admin, "db", "10.64.0.5", "no Pod in namespace default has that address"},
		{admin, "db", "10.64.0.6", "no Pod in namespace default has that address"},
		{admin, "db", "192.0.2.1", "belongs to node n1"},
		{admin, "db", "198.51.100.1", "belongs to node n1"},
		{admin, "db", "192.0.2.55", "belongs to addresspool/public"},
		{admin, "web", "198.51.100.7", `service "web" has a selector`},
		{Writer{Can: editor(denied)}, "db", "198.51.100.9", denied.Error()},
	} {
		for _, text := range []string{
			"{apiVersion: v1, kind: Endpoints, metadata: {name: SERVICE}, subsets: [{addresses: [{ip: ADDR}], ports: [{port: 5432}]}]}",
			"{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: SERVICE-1, labels: {kubernetes.io/service-name: SERVICE}}, addressType: IPv4, endpoints: [{addresses: [ADDR]}], ports: [{port: 5432}]}",
		} {
			_, err := s.Apply(t.Context(), tt.by, manifests(t, strings.NewReplacer("SERVICE", tt.service, "ADDR", tt.addr).Replace(text)), ApplyOptions{})
			if got := err == nil; got != (tt.wantErr == "") || err != nil && !strings.Contains(err.Error(), tt.wantErr) {
				t.Errorf("%s to %s: got %v, want %q\n%s", tt.service, tt.addr, err, tt.wantErr, text)
			}
		}
	}
	row, _ := s.state().Get(state.Key{Kind: object.KindEndpoints, Namespace: "default", Name: "db"})
	e, err := object.Decode[object.Endpoints](row)
	if err != nil || e.Annotations[networking.AnnotationPodAddresses] != "10.64.0.4" {
		t.Errorf("annotations = %v, error %v; want the Pod address 10.64.0.4 recorded", e.Annotations, err)
	}
}

func TestGeneratedEndpointSlicesAreReadOnly(t *testing.T) {
	s := withNetwork(t)
	web, _ := s.state().Get(state.Key{Kind: object.KindService, Namespace: "default", Name: "web"})
	svc, err := object.Decode[corev1.Service](web)
	if err != nil {
		t.Fatal(err)
	}
	generated := &discoveryv1.EndpointSlice{ObjectMeta: metav1.ObjectMeta{
		Name: "web-1", Namespace: "default", UID: "e", Labels: map[string]string{object.LabelServiceName: "web"}, OwnerReferences: []metav1.OwnerReference{object.ControllerRef(svc)},
	}, AddressType: discoveryv1.AddressTypeIPv4}
	put(t, s, generated, 0)
	kind, _ := object.Lookup("endpointslice")
	_, applied := s.Apply(t.Context(), admin, manifests(t, "{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: web-1, labels: {kubernetes.io/service-name: web}}, addressType: IPv4, endpoints: [{addresses: [198.51.100.7]}]}"), ApplyOptions{})
	_, deleted := s.deleteNamed(t.Context(), kind, "default", "web-1", -1)
	for verb, err := range map[string]error{"apply": applied, "delete": deleted} {
		if err == nil || !strings.Contains(err.Error(), "is generated from service/web") {
			t.Errorf("%s: got %v, want an error that the slice is generated", verb, err)
		}
	}
}

func TestEndpointsWithoutServiceWarning(t *testing.T) {
	const text = "{apiVersion: v1, kind: Endpoints, metadata: {name: lost}, subsets: [{addresses: [{ip: 198.51.100.7}], ports: [{port: 5432}]}]}\n"
	for more, want := range map[string]int{"": 1, "---\n{apiVersion: v1, kind: Service, metadata: {name: lost}, spec: {ports: [{port: 5432}]}}\n": 0} {
		done, err := withNetwork(t).Apply(t.Context(), admin, manifests(t, text+more), ApplyOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if warnings := done.Results[0].Warnings; len(warnings) != want || want > 0 && !strings.Contains(warnings[0], `until a Service "lost"`) {
			t.Errorf("with %q: warnings = %q, want one only if the Service is missing", more, warnings)
		}
	}
}
