package kube_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	configMaps  = "/api/v1/namespaces/default/configmaps"
	deployments = "/apis/apps/v1/namespaces/default/deployments"

	contentType    = "Content-Type"
	applyPatch     = "application/apply-patch+yaml"
	jsonPatch      = "application/json-patch+json"
	strategicPatch = "application/strategic-merge-patch+json"
	protobufType   = "application/vnd.kubernetes.protobuf"
)

const web = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: "skein/demo:v1"}]}
`

func metadata(r apitest.KubeResponse) metav1.ObjectMeta {
	var obj metav1.PartialObjectMetadata
	r.Decode(&obj)
	return obj.ObjectMeta
}

func TestCreateUpdateDelete(t *testing.T) {
	k := apitest.New(t).Kube("")
	created := metadata(k.Do("POST", configMaps, `{metadata: {name: a}, data: {k: one}}`).Want(201, `"kind":"ConfigMap"`, `"manager":"test"`))
	k.Do("POST", configMaps, `metadata: {name: a}`).Want(409, `"AlreadyExists"`)

	put := func(meta, value string) apitest.KubeResponse {
		return k.Do("PUT", configMaps+"/a", fmt.Sprintf(`{metadata: {name: a, %s}, data: {k: %s}}`, meta, value))
	}
	version := fmt.Sprintf("resourceVersion: %q", created.ResourceVersion)
	if got := metadata(put(version, "one").Want(200)); got.ResourceVersion != created.ResourceVersion {
		t.Errorf("an update without changes moved the version from %s to %s", created.ResourceVersion, got.ResourceVersion)
	}
	put(version, "two").Want(200, `"k":"two"`, string(created.UID))
	put(version, "three").Want(409, "the object has been modified")
	put("uid: other", "three").Want(409, "Precondition failed")
	put("", "three").Want(200, `"k":"three"`)

	k.Do("DELETE", configMaps+"/a", `preconditions: {`+version+`}`).Want(409)
	k.Do("DELETE", configMaps+"/a", "").Want(200, `"status":"Success"`, string(created.UID))
	k.Do("GET", configMaps+"/a", "").Want(404)
	put("", "four").Want(404)
}

func TestSecretsAreReturnedInPlaintext(t *testing.T) {
	k := apitest.New(t).Kube("")
	const secrets = "/api/v1/namespaces/default/secrets"
	k.Do("POST", secrets, `{metadata: {name: s}, stringData: {k: v}}`).Want(201, `"k":"dg=="`)
	k.Do("PATCH", secrets+"/s", `{"data": {"l": "dw=="}}`).Want(200, `"k":"dg=="`, `"l":"dw=="`)
	k.Do("GET", secrets, "").Want(200, `"k":"dg=="`)
}

func TestGenerateName(t *testing.T) {
	k := apitest.New(t).Kube("")
	name := metadata(k.Do("POST", configMaps, `metadata: {generateName: a-}`).Want(201)).Name
	if !strings.HasPrefix(name, "a-") || len(name) != len("a-12345") {
		t.Errorf("generated name = %q, want a- and five characters", name)
	}
	k.Do("GET", configMaps+"/"+name, "").Want(200)
}

func TestDryRun(t *testing.T) {
	k := apitest.New(t).Kube("")
	if got := metadata(k.Do("POST", deployments+"?dryRun=All", web).Want(201, `"revisionHistoryLimit":10`)); got.ResourceVersion != "" {
		t.Errorf("a dry run returned version %s", got.ResourceVersion)
	}
	k.Do("POST", deployments, web).Want(201)
	k.Do("PATCH", deployments+"/web?dryRun=All", `{"spec": {"replicas": 5}}`).Want(200, `"replicas":5`)
	k.Do("PATCH", deployments+"/web/scale?dryRun=All", `{"spec": {"replicas": 5}}`).Want(200, `"replicas":5`)
	k.Do("DELETE", deployments+"/web?dryRun=All", "").Want(200)
	k.Do("DELETE", deployments+"?dryRun=All", "").Want(200)
	k.Do("GET", deployments+"/web", "").Want(200, `"replicas":2`)
}

func TestPatchTypes(t *testing.T) {
	k := apitest.New(t).Kube("")
	k.Do("PATCH", deployments+"/web?fieldManager=one", web, contentType, applyPatch).Want(201)
	k.Do("PATCH", deployments+"/web", `{"spec": {"template": {"spec": {"containers": [{"name": "web", "args": ["a"]}]}}}}`, contentType, strategicPatch).
		Want(200, `"image":"skein/demo:v1"`, `"args":["a"]`)
	k.Do("PATCH", deployments+"/web", `[{"op": "replace", "path": "/spec/replicas", "value": 3}]`, contentType, jsonPatch).Want(200, `"replicas":3`)
	k.Do("PATCH", deployments+"/web?fieldManager=one", web, contentType, applyPatch).Want(409, ".spec.replicas")
	forced := metadata(k.Do("PATCH", deployments+"/web?fieldManager=one&force=true", web, contentType, applyPatch).Want(200, `"replicas":2`, `"args":["a"]`))
	again := metadata(k.Do("PATCH", deployments+"/web?fieldManager=one", web, contentType, applyPatch).Want(200))
	if diff := cmp.Diff(forced, again); diff != "" {
		t.Errorf("applying the same manifest again changed the object:\n%s", diff)
	}
	k.Do("PATCH", deployments+"/other", `{}`).Want(404)
}

func TestConcurrentPatchesAllSucceed(t *testing.T) {
	k := apitest.New(t).Kube("")
	k.Do("POST", configMaps, `metadata: {name: a}`).Want(201)
	const writers = 16
	var wg sync.WaitGroup
	for i := range writers {
		wg.Go(func() {
			if r := k.Do("PATCH", configMaps+"/a", fmt.Sprintf(`{"data": {"k%d": "v"}}`, i)); r.Code != http.StatusOK {
				t.Errorf("patch %d failed: %s", i, r.Body)
			}
		})
	}
	wg.Wait()
	var got corev1.ConfigMap
	k.Do("GET", configMaps+"/a", "").Decode(&got)
	if len(got.Data) != writers {
		t.Errorf("got %d keys, want %d", len(got.Data), writers)
	}
}

func TestStatusSubresource(t *testing.T) {
	k := apitest.New(t).Kube("")
	check := func(r apitest.KubeResponse, wantSpec, wantStatus int32) {
		t.Helper()
		var d appsv1.Deployment
		r.Decode(&d)
		if r.Code >= 300 || *d.Spec.Replicas != wantSpec || d.Status.Replicas != wantStatus {
			t.Fatalf("want spec.replicas %d and status.replicas %d, got %s", wantSpec, wantStatus, r.Body)
		}
	}
	check(k.Do("POST", deployments, web+"status: {replicas: 7}"), 2, 0)
	check(k.Do("PATCH", deployments+"/web/status", `{"spec": {"replicas": 4}, "status": {"replicas": 4}}`), 2, 4)
	check(k.Do("PATCH", deployments+"/web", `{"spec": {"replicas": 5}, "status": {"replicas": 5}}`), 5, 4)
}

func TestScaleSubresource(t *testing.T) {
	k := apitest.New(t).Kube("")
	k.Do("PATCH", deployments+"/web?fieldManager=helm", web, contentType, applyPatch).Want(201)
	k.Do("GET", deployments+"/web/scale", "").Want(200, `"kind":"Scale"`, `"selector":"app=web"`, `"replicas":2`)
	k.Do("PUT", deployments+"/web/scale", `{metadata: {name: web}, spec: {replicas: 4}}`).Want(200, `"replicas":4`)
	k.Do("PUT", deployments+"/web/scale", `{metadata: {name: web, resourceVersion: "1"}, spec: {replicas: 5}}`).Want(409)
	k.Do("PATCH", deployments+"/web/scale", `{"spec": {"replicas": -1}}`).Want(422, "spec.replicas")
	k.Do("PATCH", deployments+"/web?fieldManager=helm", web, contentType, applyPatch).Want(409, `subresource \"scale\"`)

	const controllers = "/api/v1/namespaces/default/replicationcontrollers"
	k.Do("POST", controllers, `{metadata: {name: rc}, spec: {template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: "skein/demo:v1"}]}}}}`).Want(201)
	k.Do("PATCH", controllers+"/rc/scale", `{"spec": {"replicas": 3}}`).Want(200, `"selector":"a=b"`, `"replicas":3`)
}

func TestWriteKeepsOwnersOfOtherVersions(t *testing.T) {
	k := apitest.New(t).Kube("")
	const (
		path     = "/apis/autoscaling/%s/namespaces/default/horizontalpodautoscalers/web?fieldManager=%s"
		manifest = `{apiVersion: autoscaling/%s, kind: HorizontalPodAutoscaler, metadata: {name: web},
  spec: {maxReplicas: %d, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}`
	)
	k.Do("PATCH", fmt.Sprintf(path, "v2", "new"), fmt.Sprintf(manifest, "v2", 3), contentType, applyPatch).Want(201)
	k.Do("PATCH", fmt.Sprintf(path, "v1", "old"), fmt.Sprintf(manifest, "v1", 4), contentType, applyPatch).Want(409, ".spec.maxReplicas")
	k.Do("PATCH", fmt.Sprintf(path, "v1", "old"), `{"spec": {"minReplicas": 2}}`).Want(200, `"manager":"new"`, `"manager":"old"`)
}

func TestDeleteCollection(t *testing.T) {
	k := apitest.New(t).Kube("")
	k.Do("POST", configMaps, `metadata: {name: a, labels: {x: one}}`).Want(201)
	k.Do("POST", configMaps, `metadata: {name: b, labels: {x: one}, finalizers: [example.com/hold]}`).Want(201)
	k.Do("POST", configMaps, `metadata: {name: c}`).Want(201)
	k.Do("DELETE", configMaps+"?labelSelector=x", "").Want(200, `"name":"a"`, `"name":"b"`)
	k.Do("GET", configMaps+"/a", "").Want(404)
	k.Do("GET", configMaps+"/c", "").Want(200)
	k.Do("DELETE", configMaps+"/b", "").Want(200, "deletionTimestamp")
	k.Do("PATCH", configMaps+"/b", `{"metadata": {"finalizers": null}}`).Want(200)
	k.Do("GET", configMaps+"/b", "").Want(404)
}

func TestCreateInTerminatingNamespace(t *testing.T) {
	k := apitest.New(t).Kube("")
	k.Do("POST", "/api/v1/namespaces", `metadata: {name: shop}`).Want(201)
	k.Do("DELETE", "/api/v1/namespaces/shop", "").Want(200, "Terminating")
	k.Do("POST", "/api/v1/namespaces/shop/configmaps", `metadata: {name: a}`).Want(403, `"reason":"NamespaceTerminating"`)
}

func TestFinalizeNamespace(t *testing.T) {
	k := apitest.New(t).Kube("")
	const shop = "/api/v1/namespaces/shop"
	k.Do("POST", "/api/v1/namespaces", `metadata: {name: shop}`).Want(201)
	k.Do("POST", shop+"/configmaps", `metadata: {name: a, finalizers: [example.com/hold]}`).Want(201)
	k.Do("DELETE", shop, "").Want(200)
	got := k.Do("PUT", shop+"/finalize", `{metadata: {name: shop}, spec: {finalizers: []}}`).Want(200, "Terminating")
	if warning := got.Header.Get("Warning"); !strings.Contains(warning, "skein explain namespace/shop") {
		t.Errorf("Warning = %q, want the command that lists the remaining objects", warning)
	}
	k.Do("GET", shop, "").Want(200, "Terminating")
	k.Do("PUT", "/api/v1/namespaces/other/finalize", `metadata: {name: other}`).Want(404)
}

func TestDryRunIgnoresVersionOfNewObject(t *testing.T) {
	k := apitest.New(t).Kube("")
	const copied = `metadata: {name: a, resourceVersion: "7"}`
	k.Do("POST", configMaps+"?dryRun=All", copied).Want(201)
	k.Do("POST", configMaps, copied).Want(400, "resourceVersion should not be set")
}

func TestImmutableFieldHasKubernetesWording(t *testing.T) {
	k := apitest.New(t).Kube("")
	k.Do("POST", deployments, web).Want(201)
	k.Do("PUT", deployments+"/web", strings.ReplaceAll(web, "app: web", "app: other")).Want(422, "spec.selector: field is immutable", "delete the Deployment")
}

func TestFieldValidation(t *testing.T) {
	k := apitest.New(t).Kube("")
	typo := strings.Replace(web, "image:", "comand: [a], image:", 1)
	k.Do("POST", deployments+"?fieldValidation=Strict", typo).Want(400, "containers[0].comand", "did you mean command?")
	k.Do("PATCH", deployments+"/web?fieldManager=helm", typo, contentType, applyPatch).Want(500, "field not declared in schema; did you mean command?")
	if got := k.Do("POST", deployments+"?dryRun=All", typo).Want(201).Header.Get("Warning"); !strings.Contains(got, "unknown field") {
		t.Errorf("Warning = %q, want the unknown field", got)
	}
	if got := k.Do("POST", deployments+"?fieldValidation=Ignore", typo).Want(201).Header.Get("Warning"); strings.Contains(got, "unknown field") {
		t.Errorf("Warning = %q, want none about the unknown field", got)
	}
}

func TestBadRequests(t *testing.T) {
	k := apitest.New(t).Kube("")
	k.Do("POST", configMaps, `{metadata: {name: a}, data: {k: v}}`).Want(201)
	doubling := `[{"op": "add", "path": "/x", "value": ["` + strings.Repeat("x", 1<<16) + `"]}` + strings.Repeat(`,{"op": "copy", "from": "/x", "path": "/x/-"}`, 8) + "]"
	for _, tt := range []struct {
		name, method, path, body, media string
		code                            int
		text                            string
	}{
		{"protobuf without prefix", "POST", configMaps, "garbage", protobufType, 400, "protobuf"},
		{"truncated protobuf", "POST", configMaps, "k8s\x00\x0a\xff\x01", protobufType, 400, "unrecognized"},
		{"unknown media type", "POST", configMaps, "a", "text/plain", 415, "application/json"},
		{"other kind", "POST", configMaps, web, "", 400, "cannot be handled as a ConfigMap"},
		{"no name", "POST", configMaps, "metadata: {}", "", 422, `"field":"metadata.name"`},
		{"invalid name", "POST", configMaps, "metadata: {name: A_}", "", 422, `"field":"metadata.name"`},
		{"other namespace", "POST", configMaps, "metadata: {name: b, namespace: x}", "", 400, "does not match"},
		{"missing namespace", "POST", "/api/v1/namespaces/x/configmaps", "metadata: {name: b}", "", 404, `namespaces \"x\" not found`},
		{"create in all namespaces", "POST", "/api/v1/configmaps", "metadata: {name: b, namespace: default}", "", 405, ""},
		{"delete in all namespaces", "DELETE", "/api/v1/configmaps", "", "", 405, ""},
		{"create at a name", "POST", configMaps + "/b", "metadata: {name: c}", "", 405, ""},
		{"update without a name", "PUT", configMaps, "metadata: {name: a}", "", 405, ""},
		{"rename", "PATCH", configMaps + "/a", `{"metadata": {"name": "b"}}`, "", 400, "does not match"},
		{"doubling patch", "PATCH", configMaps + "/a", doubling, jsonPatch, 422, ""},
		{"unknown resource", "GET", "/api/v1/things", "", "", 404, "could not find"},
		{"unknown subresource", "GET", configMaps + "/a/status", "", "", 404, "could not find"},
		{"node in a namespace", "GET", "/api/v1/namespaces/default/nodes", "", "", 404, "could not find"},
		{"name without a namespace", "GET", "/api/v1/configmaps/a", "", "", 404, "could not find"},
		{"incomplete watch path", "GET", "/api/v1/watch", "", "", 404, "could not find"},
		{"unknown field selector", "GET", configMaps + "?fieldSelector=a=b", "", "", 400, "field label not supported"},
		{"write to discovery", "POST", "/apis", "", "", 405, ""},
	} {
		var header []string
		if tt.media != "" {
			header = []string{contentType, tt.media}
		}
		if got := k.Do(tt.method, tt.path, tt.body, header...); got.Code != tt.code || !strings.Contains(got.Body, tt.text) || !strings.Contains(got.Body, `"kind":"Status"`) {
			t.Errorf("%s: got %d %.300s, want a Status with %d and %q", tt.name, got.Code, got.Body, tt.code, tt.text)
		}
	}
}

// countingReader is a request body of spaces.
type countingReader struct{ read int }

func (c *countingReader) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = ' '
	}
	c.read += len(p)
	return len(p), nil
}

func TestLargeBodyIsRefusedEarly(t *testing.T) {
	w := apitest.New(t)
	const size = 10 << 20
	for length, maxRead := range map[int64]int{size: 0, -1: 4 << 20} {
		body := &countingReader{}
		req := httptest.NewRequestWithContext(t.Context(), "POST", configMaps, io.LimitReader(body, size))
		req.ContentLength = length
		resp := httptest.NewRecorder()
		w.Server.SocketHandler().ServeHTTP(resp, req)
		if resp.Code != http.StatusRequestEntityTooLarge || body.read > maxRead {
			t.Errorf("Content-Length %d: got status %d after %d bytes, want 413 after at most %d", length, resp.Code, body.read, maxRead)
		}
	}
}

func TestErrorsHideOtherNamespaces(t *testing.T) {
	w := apitest.New(t)
	root := w.Kube("")
	const service = `{metadata: {name: %s}, spec: {type: NodePort, selector: {a: b}, ports: [{port: 80, nodePort: 30080}]}}`
	root.Do("POST", "/api/v1/namespaces", `metadata: {name: shop}`).Want(201)
	root.Do("POST", "/api/v1/namespaces/default/services", fmt.Sprintf(service, "vault")).Want(201)
	root.Do("POST", "/api/v1/namespaces/shop/services", fmt.Sprintf(service, "web")).Want(422, "30080", "vault")

	token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "edit", Namespace: "shop"})
	if err != nil {
		t.Fatal(err)
	}
	got := w.Kube(token.GetToken()).Do("POST", "/api/v1/namespaces/shop/services", fmt.Sprintf(service, "web")).Want(422)
	if strings.Contains(got.Body, "vault") {
		t.Errorf("the error names a Service of another namespace: %s", got.Body)
	}
}

func TestEmptySecretValue(t *testing.T) {
	const secret = "/api/v1/namespaces/default/secrets/a"
	k := apitest.New(t).Kube("")
	k.Do("POST", "/api/v1/namespaces/default/secrets", `{metadata: {name: a}, data: {k: ""}}`).Want(201, `"k":""`)
	version := metadata(k.Do("GET", secret, "").Want(200, `"k":""`)).ResourceVersion
	for _, value := range []string{`""`, "null"} { // a chart renders an unquoted empty value as null
		got := metadata(k.Do("PUT", secret, `{metadata: {name: a}, data: {k: `+value+`}}`).Want(200, `"k":""`))
		if got.ResourceVersion != version {
			t.Errorf("writing %s changed the version from %s to %s", value, version, got.ResourceVersion)
		}
	}
}
