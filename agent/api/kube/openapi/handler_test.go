package openapi

import (
	"compress/gzip"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	openapiv2 "github.com/google/gnostic-models/openapiv2"
	"google.golang.org/protobuf/proto"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/kube-openapi/pkg/spec3"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	stored "github.com/skein-dev/skein/agent/object"
)

func writable(apiVersion, kind string) resource.Resource {
	gvk := schema.FromAPIVersionAndKind(apiVersion, kind)
	in := func(_ runtime.Object, old stored.Object) (stored.Object, error) { return old, nil }
	return resource.Resource{
		GroupVersionResource: gvk.GroupVersion().WithResource(strings.ToLower(kind) + "s"), Kind: gvk, Namespaced: true,
		Stored: &resource.Stored{Sources: []resource.Source{{In: in}}, Status: true, Scale: true},
	}
}

func handlerOf(resources []resource.Resource) http.Handler {
	var pointers []*resource.Resource
	for i := range resources {
		pointers = append(pointers, &resources[i])
	}
	return Handler(func() []*resource.Resource { return pointers })
}

func get(h http.Handler, url string, header ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodGet, url, nil)
	w := httptest.NewRecorder()
	for pair := range slices.Chunk(header, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	h.ServeHTTP(w, r)
	return w
}

func index(t *testing.T, h http.Handler) map[string]struct{ ServerRelativeURL string } {
	t.Helper()
	var out struct {
		Paths map[string]struct{ ServerRelativeURL string }
	}
	if err := json.Unmarshal(get(h, "/openapi/v3").Body.Bytes(), &out); err != nil {
		t.Fatal(err)
	}
	return out.Paths
}

func TestV3(t *testing.T) {
	t.Parallel()
	h := handlerOf([]resource.Resource{writable("v1", "Service")})
	w := get(h, index(t, h)["api/v1"].ServerRelativeURL)
	if got := w.Header().Get("Cache-Control"); !strings.Contains(got, "immutable") {
		t.Errorf("Cache-Control = %q, want an immutable response", got)
	}
	var doc spec3.OpenAPI
	if err := json.Unmarshal(w.Body.Bytes(), &doc); err != nil {
		t.Fatal(err)
	}
	patch := doc.Paths.Paths["/api/v1/namespaces/{namespace}/services/{name}"].Patch
	if !slices.ContainsFunc(patch.Parameters, func(p *spec3.Parameter) bool { return p.Name == "fieldValidation" }) {
		t.Error("the patch operation has no parameter fieldValidation")
	}
	ports := doc.Components.Schemas["io.k8s.api.core.v1.ServiceSpec"].Properties["ports"]
	if key, _ := ports.Extensions.GetString("x-kubernetes-patch-merge-key"); key != "port" || ports.Description == "" {
		t.Errorf("spec.ports has merge key %q and description %q, want port and some text", key, ports.Description)
	}
	for _, ref := range regexp.MustCompile(`"\$ref":"([^"]+)"`).FindAllStringSubmatch(w.Body.String(), -1) {
		if doc.Components.Schemas[strings.TrimPrefix(ref[1], refPrefixV3)] == nil {
			t.Errorf("unresolved reference %s", ref[1])
		}
	}
}

func TestV2Protobuf(t *testing.T) {
	t.Parallel()
	h := handlerOf([]resource.Resource{writable("v1", "Service"), writable("example.com/v1", "Thing")})
	w := get(h, "/openapi/v2", "Accept", "application/com.github.proto-openapi.spec.v2@v1.0+protobuf", "Accept-Encoding", "gzip")
	r, err := gzip.NewReader(w.Body)
	if err != nil {
		t.Fatalf("%v: %s", err, w.Body)
	}
	body, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	var doc openapiv2.Document
	if err := proto.Unmarshal(body, &doc); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"io.k8s.api.core.v1.Service", "io.k8s.api.autoscaling.v1.Scale", "com.example.v1.Thing"} {
		if !slices.ContainsFunc(doc.GetDefinitions().GetAdditionalProperties(), func(s *openapiv2.NamedSchema) bool { return s.GetName() == name }) {
			t.Errorf("no definition of %s", name)
		}
	}
}

func TestResponses(t *testing.T) {
	t.Parallel()
	listed := false
	old := writable("policy/v1beta1", "PodDisruptionBudget")
	old.Listed = func() bool { return listed }
	h := handlerOf([]resource.Resource{writable("policy/v1", "PodDisruptionBudget"), old})
	const v1 = "/openapi/v3/apis/policy/v1"
	for name, tt := range map[string]struct {
		url    string
		header []string
		want   int
	}{
		"no hash":          {v1, nil, http.StatusOK},
		"stale hash":       {v1 + "?hash=0", nil, http.StatusFound},
		"cached":           {v1, []string{"If-None-Match", get(h, v1).Header().Get("Etag")}, http.StatusNotModified},
		"unlisted":         {v1 + "beta1", nil, http.StatusNotFound},
		"unavailable type": {v1, []string{"Accept", "text/html"}, http.StatusNotAcceptable},
		"v2 as JSON":       {"/openapi/v2", []string{"Accept", "application/json, */*"}, http.StatusOK},
	} {
		if got := get(h, tt.url, tt.header...).Code; got != tt.want {
			t.Errorf("%s: got status %d, want %d", name, got, tt.want)
		}
	}
	listed = true
	if got := index(t, h); len(got) != 2 {
		t.Errorf("got index %v, want both versions once they are listed", got)
	}
}

func TestStrategicMergeOnlyForKubernetesKinds(t *testing.T) {
	t.Parallel()
	h := handlerOf([]resource.Resource{writable("skein.dev/v1", "Router"), writable("coordination.k8s.io/v1", "Lease")})
	for version, want := range map[string]bool{"skein.dev/v1/routers": false, "coordination.k8s.io/v1/leases": true} {
		prefix, plural := path.Split("/apis/" + version)
		var doc spec3.OpenAPI
		if err := json.Unmarshal(get(h, "/openapi/v3"+prefix).Body.Bytes(), &doc); err != nil {
			t.Fatal(err)
		}
		content := doc.Paths.Paths[prefix+"namespaces/{namespace}/"+plural+"/{name}"].Patch.RequestBody.Content
		if _, got := content["application/strategic-merge-patch+json"]; got != want {
			t.Errorf("%s accepts strategic merge patches: %t, want %t", version, got, want)
		}
	}
}
