package store

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestRemoveEndpoints(t *testing.T) {
	s := withNetwork(t)
	if _, err := s.Apply(t.Context(), admin, manifests(t, "{apiVersion: v1, kind: Endpoints, metadata: {name: db}}"), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	service := state.Key{Kind: object.KindService, Namespace: "default", Name: "db"}
	endpoints := state.Key{Kind: object.KindEndpoints, Namespace: "default", Name: "db"}
	if ops := s.RemoveEndpoints([]*logv1.Op{object.Delete(service, 1), object.Delete(endpoints, 1)}, nil); len(ops) != 2 {
		t.Errorf("got %d operations, want no second one for the Endpoints", len(ops))
	}
	if ops := s.RemoveEndpoints([]*logv1.Op{object.Delete(service, 1)}, func(key state.Key) bool { return key == endpoints }); len(ops) != 1 {
		t.Errorf("got %d operations, want declared Endpoints to be kept", len(ops))
	}
	if _, err := s.remove(t.Context(), admin, service, DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, exists := s.state().Get(endpoints); exists {
		t.Error("the Endpoints outlived their Service")
	}
}

func TestSliceWithoutServiceLabelWarns(t *testing.T) {
	const text = "{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: loose%s}, addressType: IPv4, endpoints: [{addresses: [192.0.2.1]}]}"
	s := withNetwork(t)
	done, err := s.Apply(t.Context(), admin, manifests(t, strings.Replace(text, "%s", "", 1)), ApplyOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if warnings := done.Results[0].Warnings; len(warnings) != 1 || !strings.Contains(warnings[0], object.LabelServiceName) {
		t.Errorf("warnings = %q, want one about the label", warnings)
	}
	// The address is a node's, which is checked once the slice can receive traffic.
	if _, err := s.Apply(t.Context(), admin, manifests(t, strings.Replace(text, "%s", ", labels: {kubernetes.io/service-name: db}", 1)), ApplyOptions{}); err == nil {
		t.Error("adding the label was accepted")
	}
}
