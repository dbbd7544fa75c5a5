package webhook_test

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	admissionv1 "k8s.io/api/admission/v1"
	v1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/store/webhook"
	"github.com/skein-dev/skein/internal/network/outward"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	core        = "/api/v1/namespaces/default/"
	deployments = "/apis/apps/v1/namespaces/default/deployments"
	addLabel    = `[{"op": "add", "path": "/metadata/labels", "value": {"seen": "yes"}}]`
)

func configMap(name string) string {
	return `{apiVersion: v1, kind: ConfigMap, metadata: {name: ` + name + `}, data: {a: b}}`
}

func pod(name string) string {
	return fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: %s, labels: {app: %[1]s}}, spec: {containers: [{name: c, image: "skein/demo:v1"}]}}`, name)
}

func deployment(name string) string {
	return fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s}, spec: {selector: {matchLabels: {app: %[1]s}},
  template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: c, image: "skein/demo:v1"}]}}}}`, name)
}

func (f *fixture) wantCalls(want ...string) {
	f.T.Helper()
	var got []string
	for _, r := range f.take() {
		line := fmt.Sprintf("%s %s %s", r.Operation, r.Kind.Kind, r.Name)
		if *r.DryRun {
			line += " dry"
		}
		got = append(got, line)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		f.T.Errorf("calls (-want +got):\n%s", diff)
	}
}

func TestKubernetesAPI(t *testing.T) {
	f := newFixture(t)
	f.register("Mutating", "label", "configmaps", "", func(r *admissionv1.AdmissionRequest) admissionv1.AdmissionResponse {
		if r.Operation == admissionv1.Delete {
			return deny(r)
		}
		return patch(addLabel)(r)
	})
	f.register("Validating", "warn", "configmaps", "objectSelector: {matchLabels: {seen: 'yes'}}", allow)
	if got := f.kube.Do("POST", core+"configmaps", configMap("a")).Want(201, `"seen":"yes"`).Header.Get("Warning"); !strings.Contains(got, "careful") {
		t.Errorf("Warning = %q, want the webhook's", got)
	}
	f.wantCalls("CREATE ConfigMap a", "CREATE ConfigMap a")
	f.kube.Do("PATCH", core+"configmaps/a?dryRun=All", `{"metadata": {"labels": null}}`).Want(200, `"seen":"yes"`)
	f.wantCalls("UPDATE ConfigMap a dry", "UPDATE ConfigMap a dry")
	f.kube.Do("DELETE", core+"configmaps/a", "").Want(403, `admission webhook \"label.example.test\" denied the request: not today`)
}

func TestSubresources(t *testing.T) {
	f := newFixture(t)
	f.MustApply(pod("a") + "\n---\n" + deployment("web"))
	f.register("Validating", "no", "pods/exec, pods/eviction, pods/status, deployments/scale", "", deny)
	f.kube.Do("POST", core+"pods/a/exec?command=ls&stdout=true", "").Want(403, "not today")
	f.kube.Do("POST", core+"pods/a/eviction", `{apiVersion: policy/v1, kind: Eviction, metadata: {name: a}}`).Want(403, "not today")
	f.kube.Do("PATCH", core+"pods/a/status", `{"status": {"message": "m"}}`).Want(403, "not today")
	f.kube.Do("PATCH", deployments+"/web/scale", `{"spec": {"replicas": 2}}`).Want(403, "not today")
	f.kube.Do("PATCH", deployments+"/web", `{"spec": {"replicas": 2}}`).Want(200)
	f.wantCalls("CONNECT PodExecOptions a", "CREATE Eviction a", "UPDATE Pod a", "UPDATE Scale web")
}

func TestApplyIsIdempotentWithMutation(t *testing.T) {
	f := newFixture(t)
	f.register("Mutating", "sidecar", "deployments", "", func(r *admissionv1.AdmissionRequest) admissionv1.AdmissionResponse {
		if r.Operation == admissionv1.Delete || strings.Contains(string(r.Object.Raw), `"name":"sidecar"`) {
			return allow(r)
		}
		return patch(`[{"op": "add", "path": "/spec/template/spec/containers/-", "value": {"name": "sidecar", "image": "skein/demo:v2"}}]`)(r)
	})
	f.MustApply(deployment("web"))
	before := f.kube.Do("GET", deployments+"/web", "").Want(200, `"name":"sidecar"`).Body
	f.MustApply(deployment("web"))
	if diff := cmp.Diff(before, f.kube.Do("GET", deployments+"/web", "").Body); diff != "" {
		t.Errorf("the second apply changed the Deployment:\n%s", diff)
	}
	ref := &skeinv1.ObjectRef{Kind: "deployment", Namespace: "default", Name: "web"}
	patched, err := f.Root.Patch(t.Context(), &skeinv1.PatchRequest{Object: ref, MergePatch: []byte(`{"spec": {"replicas": 3}}`)})
	if err != nil || !slices.Contains(patched.GetWarnings(), "careful") {
		t.Errorf("Patch = %v, %v; want the webhook's warning", patched, err)
	}
	if _, err := f.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{ref}}); err != nil {
		t.Error(err)
	}
	f.wantCalls("CREATE Deployment web", "UPDATE Deployment web", "UPDATE Deployment web", "DELETE Deployment web")
}

func TestRefusalChangesNothing(t *testing.T) {
	f := newFixture(t)
	f.register("Validating", "no", "secrets", "namespaceSelector: {matchLabels: {strict: 'yes'}}", deny)
	const secret = `{apiVersion: v1, kind: Secret, metadata: {name: s, namespace: %s}, stringData: {k: clear}}`
	f.MustApply(fmt.Sprintf(secret, "default"))
	_, err := f.Apply("{apiVersion: v1, kind: Namespace, metadata: {name: new, labels: {strict: 'yes'}}}\n---\n" + fmt.Sprintf(secret, "new"))
	wantError(t, err, `secret/s: admission webhook "no.example.test" denied the request: not today`)
	f.kube.Do("GET", "/api/v1/namespaces/new", "").Want(404)
	if got := f.take(); len(got) != 1 || !strings.Contains(string(got[0].Object.Raw), `"k":"Y2xlYXI="`) || got[0].UserInfo.Username == "" {
		t.Errorf("the webhook received %v, want one unencrypted Secret and its user", got)
	}
}

func TestRulesApplyAfterMutation(t *testing.T) {
	for name, tt := range map[string]struct{ patch, want string }{
		"Pod policy":   {`[{"op": "add", "path": "/spec/containers/0/securityContext", "value": {"privileged": true}}]`, "privileged"},
		"validation":   {`[{"op": "replace", "path": "/spec/containers/0/name", "value": "Not Valid"}]`, "containers[0].name"},
		"namespace":    {`[{"op": "add", "path": "/metadata/namespace", "value": "other"}]`, "changes the name or the namespace"},
		"missing path": {`[{"op": "remove", "path": "/spec/missing/x"}]`, "apply the patch"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.register("Mutating", "m", "pods", "", patch(tt.patch))
			_, err := f.Apply(pod("a"))
			wantError(t, err, tt.want)
			if r := f.kube.Do("POST", core+"pods", pod("a")); r.Code < 400 || !strings.Contains(r.Body, tt.want) {
				t.Errorf("POST = %d %s, want an error containing %q", r.Code, r.Body, tt.want)
			}
		})
	}
}

func TestCustomObjects(t *testing.T) {
	f := newFixture(t)
	f.MustApply(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: dials.example.test}, spec: {
  group: example.test, scope: Namespaced, names: {plural: dials, kind: Dial}, versions: [
  {name: v1, served: true, storage: false, schema: {openAPIV3Schema: {type: object, properties: {level: {type: integer}}}}},
  {name: v2, served: true, storage: true, schema: {openAPIV3Schema: {type: object, required: [level], properties: {level: {type: integer}}}}}]}}`)
	f.register("Mutating", "m", "dials", "", patch(`[{"op": "add", "path": "/level", "value": 7}, {"op": "add", "path": "/unknown", "value": 1}]`))
	const dials, dial = "/apis/example.test/v2/namespaces/default/dials", `{apiVersion: example.test/v2, kind: Dial, metadata: {name: %s}}`
	f.MustApply(fmt.Sprintf(dial, "a"))
	f.kube.Do("POST", dials, fmt.Sprintf(dial, "b")).Want(201)
	for _, name := range []string{"a", "b"} {
		if body := f.kube.Do("GET", dials+"/"+name, "").Want(200, `"level":7`).Body; strings.Contains(body, "unknown") {
			t.Errorf("the added field was not pruned: %s", body)
		}
	}
	for _, r := range f.take() {
		if r.Kind.Version != "v1" || r.RequestKind.Version != "v2" || !strings.HasPrefix(string(r.Object.Raw), `{"apiVersion":"example.test/v1"`) {
			t.Errorf("the webhook received %v, want version v1 of a request for v2", r)
		}
	}
}

func TestEquivalentBuiltinVersion(t *testing.T) {
	f := newFixture(t)
	f.register("Validating", "exact", "horizontalpodautoscalers", "matchPolicy: Exact", deny)
	f.register("Mutating", "m", "horizontalpodautoscalers", "", patch(`[{"op": "replace", "path": "/spec/maxReplicas", "value": 9}]`))
	f.kube.Do("POST", "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers",
		`{metadata: {name: a}, spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}`).Want(201, `"maxReplicas":9`)
}

func TestReinvocationAndMatchConditions(t *testing.T) {
	f := newFixture(t)
	f.register("Mutating", "a", "configmaps", "reinvocationPolicy: IfNeeded", allow)
	f.register("Mutating", "b", "configmaps", `matchConditions: [{name: only, expression: "object.metadata.name == 'twice'"}]`, patch(addLabel))
	f.MustApply(configMap("once"))
	f.wantCalls("CREATE ConfigMap once")
	f.MustApply(configMap("twice"))
	f.wantCalls(slices.Repeat([]string{"CREATE ConfigMap twice"}, 3)...)
	_, err := f.Apply(configuration("Mutating", "c", "url: https://hook.test", "pods", `matchConditions: [{name: bad, expression: "1 +"}]`))
	wantError(t, err, "matchConditions[0].expression")
}

// neverRespond waits until the client gives up. If it returned then, the client could still receive
// an empty response.
func neverRespond(_ http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	<-r.Context().Done()
	panic(http.ErrAbortHandler)
}

func TestFailingWebhook(t *testing.T) {
	for want, handler := range map[string]http.HandlerFunc{
		`?timeout=1s": context deadline exceeded (no response within 1s)`: neverRespond,
		"decode the response": func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "garbage") },
		"has no response":     func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "{}") },
		"larger than":         func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, 5<<20)) },
		"status 404":          http.NotFound,
	} {
		t.Run(want, func(t *testing.T) {
			f := newFixture(t)
			f.registerHandler("Validating", "v", "configmaps, validatingwebhookconfigurations", "timeoutSeconds: 1", handler)
			_, err := f.Apply(configMap("a"))
			wantError(t, err, want)
			f.MustApply(pod("unrelated"))
			status, err := f.Root.Status(t.Context(), &skeinv1.StatusRequest{})
			if err != nil || !strings.Contains(status.String(), "webhook v.example.test is failing") {
				t.Errorf("Status = %v, %v; want it to name the webhook", status, err)
			}
			f.kube.Do("PATCH", "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/v",
				`[{"op": "replace", "path": "/webhooks/0/failurePolicy", "value": "Ignore"}]`, "Content-Type", "application/json-patch+json").Want(200)
			f.MustApply(configMap("a"))
		})
	}
}

func TestLoopbackURLIsRefused(t *testing.T) {
	f := newFixture(t)
	f.Backend.Cfg.DialOutward = nil
	f.register("Validating", "v", "configmaps", "", allow)
	_, err := f.Apply(configMap("a"))
	wantError(t, err, outward.ErrLocalAddress.Error())
	f.wantCalls()
}

func TestServiceWebhookCanBeRepaired(t *testing.T) {
	f := newFixture(t)
	f.mux.Handle("/", f.reviewer(deny))
	f.MustApply(configuration("Validating", "v", "service: {namespace: default, name: hook}, "+f.caBundle(), `"*"`, ""))
	f.MustApply(service)
	f.MustApply(deployment("hook"))
	_, err := f.Apply(deployment("web"))
	wantError(t, err, "no endpoints available")

	create := func(app string) error {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", GenerateName: app, Labels: map[string]string{"app": app}}}
		if !f.Backend.Webhooks.MatchesCreate(p) {
			t.Errorf("no webhook matches the Pod of %s", app)
		}
		return apitest.ErrorOf(f.Backend.Webhooks.AdmitCreate(t.Context(), &user.DefaultInfo{Name: "controller"}, p))
	}
	if err := create("hook"); err != nil {
		t.Errorf("the webhook's own Pod: %v", err)
	}
	wantError(t, create("web"), "no endpoints available")
	f.addEndpoints("n1")
	wantError(t, create("hook"), "not today")
}

func TestDeadWebhooksDoNotBlockEachOther(t *testing.T) {
	f := newFixture(t)
	f.mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) })
	f.MustApply(service)
	f.MustApply(strings.ReplaceAll(service, "hook", "other"))
	f.MustApply(configuration("Validating", "v", "service: {namespace: default, name: hook}, "+f.caBundle(), "deployments", ""))
	f.MustApply(configuration("Validating", "w", "service: {namespace: default, name: other}, "+f.caBundle(), "deployments", ""))
	f.MustApply(deployment("other"))

	// A webhook that is up is not skipped for the objects of another one.
	f.addEndpoints("n1")
	_, err := f.Apply(strings.Replace(deployment("other"), "name: other", "name: copy", 1))
	wantError(t, err, "500")
}

func TestApplyKeepsInjectedCABundle(t *testing.T) {
	f := newFixture(t)
	const path = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/m"
	manifest := configuration("Mutating", "m", "service: {namespace: default, name: hook}", "pods", "")
	f.MustApply(manifest)
	f.kube.Do("PATCH", path, `[{"op": "add", "path": "/webhooks/0/clientConfig/caBundle", "value": "Y2E="}]`, "Content-Type", "application/json-patch+json").Want(200)
	f.MustApply(strings.Replace(manifest, "pods", "secrets", 1))
	f.kube.Do("GET", path, "").Want(200, `"caBundle":"Y2E="`, `"secrets"`)
}

func TestCallMovesOffLostNode(t *testing.T) {
	f := newFixture(t)
	f.MustApply(service)
	f.addEndpoints("n1", "n2")
	var calls atomic.Int32
	f.mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if calls.Add(1) == 1 {
			<-r.Context().Done()
			return
		}
		_, _ = io.WriteString(w, `"answer"`)
	})
	client := webhook.NewClient(webhook.ClientConfig{
		State: f.Consensus.Store, Dial: f.dial, NodeDown: func(node string) bool { return node == "n1" && calls.Load() > 0 },
	})
	var got string
	err := client.Call(t.Context(), v1.WebhookClientConfig{Service: &v1.ServiceReference{Namespace: "default", Name: "hook"}, CABundle: f.bundle}, "question", &got)
	if err != nil || got != "answer" || calls.Load() != 2 {
		t.Errorf("Call = %q, %v after %d attempts; want the answer of the second endpoint", got, err, calls.Load())
	}
}
