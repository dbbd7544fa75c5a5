package kube_test

import (
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	openapiv2 "github.com/google/gnostic-models/openapiv2"
	"google.golang.org/protobuf/proto"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
)

const (
	definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	dialsV1     = "/apis/example.test/v1/namespaces/default/dials"
	dialsBeta   = "/apis/example.test/v1beta1/namespaces/default/dials"
)

// dials defines a kind whose field "level" was called "grade" in its deprecated version.
const dials = `
metadata: {name: dials.example.test}
spec:
  group: example.test
  scope: Namespaced
  names: {plural: dials, kind: Dial}
  versions:
    - {name: v1beta1, served: true, deprecated: true, schema: {openAPIV3Schema: {type: object, properties: {grade: {type: integer}}}}}
    - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {level: {type: integer, description: How loud.}}}}}
`

func dial(name string) string {
	return `{apiVersion: example.test/v1, kind: Dial, metadata: {name: ` + name + `}, level: 3}`
}

func TestCustomWatchEndsWithItsDefinition(t *testing.T) {
	k := apitest.New(t).Kube("")
	k.Do("GET", dialsV1, "").Want(404)
	k.Do("POST", definitions, dials).Want(201)
	k.Do("POST", dialsV1, dial("a")).Want(201)
	watch := k.Open("GET", dialsV1+"?watch=true", "")
	k.Do("POST", definitions, strings.NewReplacer("dials", "knobs", "Dial", "Knob").Replace(dials)).Want(201)
	k.Do("DELETE", dialsV1+"/a", "").Want(200)
	k.Do("PATCH", definitions+"/dials.example.test", `{"spec": {"names": {"shortNames": ["dl"]}}}`).Want(200)
	k.Do("POST", dialsV1, dial("b")).Want(201)
	events, err := io.ReadAll(watch.Body)
	if got := string(events); err != nil || strings.Count(got, "\n") != 2 || !strings.Contains(got, `"type":"DELETED"`) {
		t.Errorf("the watch returned %s, %v; want only the creation and deletion of a", got, err)
	}
	k.Do("GET", "/apis/example.test/v1", "").Want(200, `"shortNames":["dl"]`)
	k.Do("GET", definitions, "").Want(200, "dials.example.test", "knobs.example.test")
}

func TestConversionWebhook(t *testing.T) {
	var (
		calls  atomic.Int32
		broken atomic.Bool
	)
	hook := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		calls.Add(1)
		var review apiextensionsv1.ConversionReview
		if err := json.NewDecoder(r.Body).Decode(&review); err != nil || broken.Load() {
			_, _ = io.WriteString(w, "garbage")
			return
		}
		rename := strings.NewReplacer(`"grade":`, `"level":`, `"level":`, `"grade":`, `test/v1"`, `test/v1beta1"`, `test/v1beta1"`, `test/v1"`)
		review.Response = &apiextensionsv1.ConversionResponse{
			UID: review.Request.UID, Result: metav1.Status{Status: metav1.StatusSuccess}, ConvertedObjects: review.Request.Objects,
		}
		for i, obj := range review.Request.Objects {
			review.Response.ConvertedObjects[i].Raw = []byte(rename.Replace(string(obj.Raw)))
		}
		_ = json.NewEncoder(w).Encode(review)
	}))
	defer hook.Close()
	bundle := base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: hook.Certificate().Raw}))

	w := apitest.New(t)
	w.Backend.Cfg.DialOutward = (&net.Dialer{}).DialContext // the webhook is on a loopback address
	k := w.Kube("")
	k.Do("POST", definitions, dials+fmt.Sprintf("  conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {url: %q, caBundle: %s}}}", hook.URL, bundle)).Want(201)
	created := k.Do("POST", dialsBeta, `{apiVersion: example.test/v1beta1, kind: Dial, metadata: {name: a}, grade: 7}`).Want(201, `"grade":7`)
	if got, want := created.Header.Get("Warning"), "example.test/v1beta1 Dial is deprecated; use example.test/v1 Dial"; !strings.Contains(got, want) {
		t.Errorf("Warning = %q, want %q", got, want)
	}
	k.Do("GET", dialsV1+"/a", "").Want(200, `"level":7`)
	k.Do("PATCH", dialsV1+"/a?fieldManager=other", dial("a"), contentType, applyPatch).Want(409, ".grade")
	k.Do("POST", dialsV1, dial("b")).Want(201)
	calls.Store(0)
	k.Do("GET", dialsBeta, "").Want(200, `"grade":7`, `"grade":3`)
	if got := calls.Load(); got != 1 {
		t.Errorf("a list made %d calls, want 1", got)
	}

	broken.Store(true)
	k.Do("GET", dialsBeta, "").Want(500, "conversion webhook for example.test/v1, Kind=Dial failed")
	k.Do("DELETE", dialsV1+"/a", "").Want(200)
}

func TestCustomOpenAPI(t *testing.T) {
	k := apitest.New(t).Kube("")
	const document = "/openapi/v3/apis/example.test/v1"
	k.Do("GET", document, "").Want(404)
	k.Do("POST", definitions, dials).Want(201)
	first := k.Do("GET", document, "").Want(200, `"test.example.v1.Dial"`, "How loud.", "fieldValidation")
	k.Do("GET", "/openapi/v3", "").Want(200, document+"?hash="+strings.Trim(first.Header.Get("Etag"), `"`))
	k.Do("PATCH", definitions+"/dials.example.test",
		`[{"op": "replace", "path": "/spec/versions/1/schema/openAPIV3Schema/properties/level/description", "value": "How quiet."}]`, contentType, jsonPatch).Want(200)
	k.Do("GET", document, "", "If-None-Match", first.Header.Get("Etag")).Want(200, "How quiet.")

	var doc openapiv2.Document
	body := k.Do("GET", "/openapi/v2", "", "Accept", "application/com.github.proto-openapi.spec.v2@v1.0+protobuf").Want(200).Body
	if err := proto.Unmarshal([]byte(body), &doc); err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, def := range doc.GetDefinitions().GetAdditionalProperties() {
		names = append(names, def.GetName())
	}
	slices.Sort(names)
	if !slices.Contains(names, "test.example.v1.Dial") || !slices.Contains(names, "io.k8s.api.core.v1.Pod") || len(slices.Compact(slices.Clone(names))) != len(names) {
		t.Errorf("the definitions lack Dial or Pod, or have duplicates: %v", names)
	}
}

func TestAggregatedRoleShowsItsRules(t *testing.T) {
	k := apitest.New(t).Kube("")
	const roles = "/apis/rbac.authorization.k8s.io/v1/clusterroles"
	k.Do("POST", roles, `{metadata: {name: all}, aggregationRule: {clusterRoleSelectors: [{matchLabels: {part: "yes"}}]}}`).Want(201)
	k.Do("POST", roles, `{metadata: {name: part, labels: {part: "yes"}}, rules: [{apiGroups: [example.test], resources: [dials], verbs: [get]}]}`).Want(201)
	shown := k.Do("GET", roles+"/all", "").Want(200, `"dials"`)
	if got, want := metadata(k.Do("PUT", roles+"/all", shown.Body).Want(200)).ResourceVersion, metadata(shown).ResourceVersion; got != want {
		t.Errorf("writing the role back moved its version from %s to %s", want, got)
	}
}

func TestAutoscalerAcceptsCustomTarget(t *testing.T) {
	k := apitest.New(t).Kube("")
	for apiVersion, code := range map[string]int{"example.test/v1": 201, "apps/v1": 422} {
		k.Do("POST", "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers",
			`{metadata: {generateName: a}, spec: {maxReplicas: 3, scaleTargetRef: {apiVersion: `+apiVersion+`, kind: Dial, name: a}}}`).Want(code)
	}
}
