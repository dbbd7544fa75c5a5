package api_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api"
	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	shopDeployments = "/apis/apps/v1/namespaces/shop/deployments"
	// deploymentWith takes the fields of the metadata and further fields of the Pod template.
	deploymentWith = `{apiVersion: apps/v1, kind: Deployment, metadata: {%s}, spec: {selector: {matchLabels: {app: web}},
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: "i:1"}], %s}}}}`
)

func TestOwnerCycleEnds(t *testing.T) {
	w := apitest.New(t)
	user := w.Kube(newShopUser(w, "edit").token)
	var web metav1.PartialObjectMetadata
	user.Do("POST", shopDeployments, fmt.Sprintf(deploymentWith, "name: web", "")).Want(201).Decode(&web)
	self := fmt.Sprintf(`{"metadata": {"ownerReferences": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": %q, "controller": true}]}}`, web.UID)
	user.Do("PATCH", shopDeployments+"/web", self).Want(200)
	if pods, err := w.Backend.PodsOwnedBy("shop", string(web.UID)); err != nil || len(pods) != 0 {
		t.Errorf("PodsOwnedBy() = %v, %v; want no Pods", pods, err)
	}
}

func TestNewOwnerNeedsPermissionToDelete(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "view")
	w.MustApply(roleWith("ClusterRole", "writer", `{apiGroups: [""], resources: [configmaps], verbs: [create, patch]}`) + bind("shop", "ClusterRole", "writer", "skein:token:"+u.id))
	const path, owned = "/api/v1/namespaces/shop/configmaps", `{"apiVersion": "v1", "kind": "ConfigMap",
		"metadata": {"name": "c", "ownerReferences": [{"apiVersion": "v1", "kind": "Secret", "name": %q, "uid": "1"}]}}`
	user := w.Kube(u.token)
	user.Do("POST", path, fmt.Sprintf(owned, "first")).Want(201)
	user.Do("PATCH", path+"/c", `{"data": {"k": "v"}}`).Want(200)
	user.Do("PATCH", path+"/c", fmt.Sprintf(owned, "missing")).Want(403, "cannot delete")
	if err := u.apply(strings.Replace(fmt.Sprintf(owned, "missing"), `"1"`, `"2"`, 1)); connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("apply: got %v, want a denial", err)
	}
	user.Do("PATCH", path+"/c", `{"metadata": {"ownerReferences": null}}`).Want(200)
}

func TestEndpointSliceCannotPassAsGenerated(t *testing.T) {
	w := apitest.New(t)
	const path, slice = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", `{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice,
  metadata: {name: s, labels: {kubernetes.io/service-name: db}, ownerReferences: [{apiVersion: v1, kind: %s, name: db, uid: "1", controller: %t}]},
  addressType: IPv4, endpoints: [{addresses: [192.0.2.77]}], ports: [{port: 80}]}`
	root := w.Kube("")
	root.Do("POST", path, fmt.Sprintf(slice, "Endpoints", true)).Want(422, "only the cluster creates")
	root.Do("POST", path, fmt.Sprintf(slice, "Service", false)).Want(201)
	root.Do("PUT", path+"/s", fmt.Sprintf(slice, "Service", true)).Want(200)
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindEndpointSlice, Namespace: "default", Name: "s"})
	if !strings.Contains(string(row.Body), "skein.dev/user-defined") {
		t.Errorf("the slice is not marked as a user's: %s", row.Body)
	}
}

func TestPodPolicyAppliesToKubeWrites(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "admin")
	w.MustApply(bind("shop", "ClusterRole", "cluster-admin", "skein:token:"+u.id))
	user := w.Kube(u.token)
	for _, path := range []string{"/api/v1/namespaces/shop", "/api/v1/namespaces/shop/status"} {
		user.Do("PATCH", path, `{"metadata": {"annotations": {"skein.dev/privileged": "allow"}}}`).Want(403, "podpolicies")
	}
	privileged := fmt.Sprintf(deploymentWith, "name: web", "hostPID: true")
	for _, r := range []apitest.KubeResponse{
		user.Do("POST", shopDeployments, privileged),
		user.Do("PATCH", shopDeployments+"/web?fieldManager=m", privileged, "Content-Type", "application/apply-patch+yaml"),
	} {
		if r.Code < 400 || !strings.Contains(r.Body, "does not allow") {
			t.Errorf("got %d %s, want a refusal", r.Code, r.Body)
		}
	}
}

func TestStatusOfOneNamespace(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "view")
	for _, namespace := range []string{"shop", "bank"} {
		w.MustApply(fmt.Sprintf(deploymentWith, "name: "+namespace+"-web, namespace: "+namespace, ""))
	}
	status, err := u.Status(t.Context(), &skeinv1.StatusRequest{Json: true})
	if err != nil {
		t.Fatal(err)
	}
	if text := status.GetText(); !strings.HasPrefix(text, "Namespace: shop\nPods:      0 of 1 ready\n") || !strings.Contains(text, "shop-web") {
		t.Errorf("the status does not describe the namespace:\n%s", text)
	}
	if all := status.GetText() + string(status.GetJson()); strings.Contains(all, "bank") || strings.Contains(all, "(hidden)") || !strings.Contains(all, `"nodes": []`) {
		t.Errorf("the status covers more than the namespace:\n%s", all)
	}
}

// The converter generates these annotations, so the user could not resolve a conflict over them.
func TestGeneratedAnnotationsDoNotConflict(t *testing.T) {
	const namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: shop, annotations: {com.docker.compose.project.config_files: %s}}}"
	const deployment = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: app, namespace: shop}, spec: {selector: {matchLabels: {app: app}},
  template: {metadata: {labels: {app: app}, annotations: {%s: a}}, spec: {containers: [{name: app, image: "app:1"}]}}}}`
	w := apitest.New(t)
	ci := newShopUser(w, "edit")

	w.MustApply(fmt.Sprintf(namespace, "/laptop/compose.yaml"))
	if err := ci.apply(fmt.Sprintf(namespace, "/runner/compose.yaml")); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Apply(fmt.Sprintf(namespace, "/laptop/compose.yaml")); err != nil {
		t.Errorf("apply from another checkout: %v", err)
	}

	for key, conflicts := range map[string]bool{"compose.skein.dev/files": false, "example.com/files": true} {
		w.MustApply(fmt.Sprintf(deployment, key))
		patch := `{"spec":{"template":{"metadata":{"annotations":{"` + key + `":"b"}}}}}`
		ref := &skeinv1.ObjectRef{Kind: "deployment", Namespace: "shop", Name: "app"}
		if _, err := w.Root.Patch(t.Context(), &skeinv1.PatchRequest{Object: ref, MergePatch: []byte(patch)}); err != nil {
			t.Fatal(err)
		}

		if _, err := w.Apply(fmt.Sprintf(deployment, key)); (err != nil) != conflicts {
			t.Errorf("apply after a change to %s: got %v, want a conflict: %t", key, err, conflicts)
		}
		if _, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{ref}}); err != nil {
			t.Fatal(err)
		}
	}
}

func TestNamespaceTokenAppliesComposeProject(t *testing.T) {
	const marker = "com.docker.compose.project.config_files"
	const namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: %s, annotations: {" + marker + ": compose.yaml, %s}}}"
	w := apitest.New(t)
	viewer, u := newShopUser(w, "view"), newShopUser(w, "edit")
	w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {team: a}, annotations: {skein.dev/nfs: allow}}}")
	for name, err := range map[string]error{
		"viewer":           viewer.apply(fmt.Sprintf(namespace, "shop", "")),
		"viewer's image":   apitest.ErrorOf(viewer.InspectImage(t.Context(), &skeinv1.InspectImageRequest{Reference: "web:1"})),
		"other namespace":  u.apply(fmt.Sprintf(namespace, "bank", "")),
		"other label":      u.apply("{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {team: b}}}"),
		"other annotation": u.apply(fmt.Sprintf(namespace, "shop", "a: b")),
	} {
		if connect.CodeOf(err) != connect.CodePermissionDenied {
			t.Errorf("%s: got %v, want a denial", name, err)
		}
	}
	for _, manifest := range []string{fmt.Sprintf(namespace, "shop", ""), "{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {team: a}}}"} {
		if err := u.apply(manifest); err != nil {
			t.Fatal(err)
		}
	}
	var ns corev1.Namespace
	w.Kube("").Do("GET", "/api/v1/namespaces/shop", "").Want(200).Decode(&ns)
	if diff := cmp.Diff([]any{true, "a", "allow"}, []any{object.IsProject(&ns), ns.Labels["team"], ns.Annotations["skein.dev/nfs"]}); diff != "" {
		t.Errorf("marker, label and policy (-want +got):\n%s", diff)
	}
}

func TestNamespaceTokenAppliesProjectWithOutsideDirectory(t *testing.T) {
	const namespace = `{apiVersion: v1, kind: Namespace, metadata: {name: shop,
  annotations: {com.docker.compose.project.config_files: %s, compose.skein.dev/uploaded: %s}}}`
	w := apitest.New(t)
	ci := newShopUser(w, "edit")

	if err := ci.apply(fmt.Sprintf(namespace, "/runner/compose.yaml", "conf")); err != nil {
		t.Errorf("apply from CI: %v", err)
	}
	if _, err := w.Apply(fmt.Sprintf(namespace, "/laptop/compose.yaml", "templates")); err != nil {
		t.Errorf("apply from the laptop: %v", err)
	}
}

func TestNamespaceTokenChangesRequiredHostPaths(t *testing.T) {
	const key = "compose.skein.dev/required-host-paths"
	w := apitest.New(t)
	ci := newShopUser(w, "edit").apply
	laptop := func(text string) error { return apitest.ErrorOf(w.Apply(text)) }

	for i, step := range []struct {
		apply func(string) error
		path  string
	}{{ci, "/a"}, {laptop, "/b"}, {ci, "/c"}, {ci, ""}, {ci, "/d"}, {laptop, ""}} {
		annotations := "com.docker.compose.project.config_files: compose.yaml"
		if step.path != "" {
			annotations += ", " + key + ": " + step.path
		}
		if err := step.apply("{apiVersion: v1, kind: Namespace, metadata: {name: shop, annotations: {" + annotations + "}}}"); err != nil {
			t.Fatalf("step %d: %v", i, err)
		}

		var ns corev1.Namespace
		w.Kube("").Do("GET", "/api/v1/namespaces/shop", "").Want(200).Decode(&ns)
		if got := ns.Annotations[key]; got != step.path {
			t.Errorf("step %d: got the paths %q, want %q", i, got, step.path)
		}
	}
}

func TestNamespaceTokenDoesNotMoveRecordedTags(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "edit")
	first := "sha256:" + strings.Repeat("1", 64)
	second := "sha256:" + strings.Repeat("2", 64)
	for _, digest := range []string{first, second} {
		w.Images.Registry = map[string]string{"web:1": digest}
		got, err := u.InspectImage(t.Context(), &skeinv1.InspectImageRequest{Reference: "web:1", PullPolicy: skeinv1.PullPolicy_PULL_POLICY_ALWAYS})
		if err != nil || got.GetDigest() != digest {
			t.Fatalf("InspectImage() = %v, %v; want %s", got, err, digest)
		}
	}
	w.Kube("").Do("GET", "/apis/skein.dev/v1/images", "").Want(200, first)
}

func TestUnverifiedCallsDoNotShareALimitByTokenID(t *testing.T) {
	leader := apitest.New(t)
	follower := apitest.Start(t)
	follower.Server.Cfg.Name = "n9" // not a voter
	token := createToken(leader, "view").GetToken()
	c, err := follower.Server.TokenCaller(token)
	if err != nil || !c.Unverified {
		t.Fatalf("TokenCaller() = %+v, %v; want an unverified caller", c, err)
	}
	for range api.MaxCalls {
		follower.Server.CallLimit().Acquire(c.Name)
	}
	if code, body := readPage(t, follower.Server.ClientHandler(), "/", token); code != http.StatusOK {
		t.Errorf("got %d %s, want 200", code, body)
	}
}
