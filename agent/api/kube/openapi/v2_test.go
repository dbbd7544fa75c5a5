package openapi

import (
	"compress/gzip"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"slices"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	structural "k8s.io/apiextensions-apiserver/pkg/apiserver/schema"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object/ownership/schemas"
)

// customKind returns a resource that calls onSchema whenever it is described.
func customKind(kind string, onSchema func()) *resource.Resource {
	r := writable("example.com/v1", kind)
	r.Custom = &resource.Custom{ListKind: kind + "List", Revision: kind, Schema: func() (*structural.Structural, error) {
		onSchema()
		return &structural.Structural{Generic: structural.Generic{Type: "object"}}, nil
	}}
	return &r
}

func TestV2RebuildsOnlyChangedResources(t *testing.T) {
	t.Parallel()
	for _, accept := range []string{typeJSON, typeProtobuf} {
		built := map[string]int{}
		kind := func(name string) *resource.Resource { return customKind(name, func() { built[name]++ }) }
		resources := []*resource.Resource{new(writable("v1", "ConfigMap")), kind("Kept"), kind("Changed"), kind("Deleted")}
		h := Handler(func() []*resource.Resource { return resources })
		before := get(h, "/openapi/v2", "Accept", accept)
		resources = []*resource.Resource{resources[0], kind("Added"), resources[1], kind("Changed")}
		after := get(h, "/openapi/v2", "Accept", accept)
		if diff := cmp.Diff(map[string]int{"Kept": 1, "Changed": 2, "Deleted": 1, "Added": 1}, built); diff != "" {
			t.Errorf("%s: builds of each kind (-want +got):\n%s", accept, diff)
		}
		if after.Code != http.StatusOK || before.Header().Get("Etag") == after.Header().Get("Etag") {
			t.Errorf("%s: got status %d and the Etag %s again, want a new document", accept, after.Code, after.Header().Get("Etag"))
		}
	}
}

func TestV2FragmentsFormTheWholeDocument(t *testing.T) {
	t.Parallel()
	a, b := customKind("A", func() {}), customKind("B", func() {})
	var resources []*resource.Resource
	h := Handler(func() []*resource.Resource { return resources })
	// The first resource has the shared definitions, so each step moves them to another fragment.
	for _, resources = range [][]*resource.Resource{{a, b}, {b}, {new(writable("v1", "ConfigMap")), b}} {
		whole, err := newBuilder(v2, new(schemas.Loader)).build(resources, nil)
		if err != nil {
			t.Fatal(err)
		}
		r, err := gzip.NewReader(get(h, "/openapi/v2", "Accept-Encoding", "gzip").Body)
		if err != nil {
			t.Fatal(err)
		}
		r.Multistream(false)
		joined, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		var want, got map[string]any
		if json.Unmarshal(whole, &want) != nil || json.Unmarshal(joined, &got) != nil || len(joined) != len(whole) {
			t.Fatalf("got %d bytes with the keys %v, want %d bytes of JSON", len(joined), slices.Sorted(maps.Keys(got)), len(whole))
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("document (-want +got):\n%s", diff)
		}
	}
}

func TestV3DoesNotWaitForV2(t *testing.T) {
	t.Parallel()
	started := make(chan struct{})
	release := make(chan struct{})
	resources := []*resource.Resource{customKind("Slow", func() {
		close(started)
		<-release
	})}
	h := Handler(func() []*resource.Resource { return resources })
	var wg sync.WaitGroup
	wg.Go(func() { get(h, "/openapi/v2") })
	<-started
	if got := index(t, h); len(got) != 1 {
		t.Errorf("got the index %v, want one version", got)
	}
	close(release)
	wg.Wait()
}
