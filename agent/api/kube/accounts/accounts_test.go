package accounts_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	base       = "/api/v1/namespaces/default/"
	configMaps = base + "configmaps"
	reviews    = "/apis/authentication.k8s.io/v1/tokenreviews"
	account    = "{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}}"
)

// newWorld returns a World in which the Pod web runs as robot, which may read ConfigMaps.
func newWorld(t *testing.T) (*apitest.World, *apitest.KubeClient, func(time.Duration)) {
	t.Helper()
	w := apitest.New(t)
	advance := w.StopClock()
	w.Backend.Store = w.Backend.NewStore() // use the stopped clock for deletion timestamps
	w.MustApply(account + `
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: r}, rules: [{apiGroups: [""], resources: [configmaps], verbs: [list, watch]}]}
---
{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: r}, roleRef: {kind: Role, name: r}, subjects: [{kind: ServiceAccount, name: robot}]}
---
{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {serviceAccountName: robot, containers: [{name: c, image: "i:1"}]}}
---
{apiVersion: v1, kind: Pod, metadata: {name: other}, spec: {containers: [{name: c, image: "i:1"}]}}`)
	return w, w.Kube(""), advance
}

func requestToken(root *apitest.KubeClient, name, spec string) apitest.KubeResponse {
	return root.Do("POST", base+"serviceaccounts/"+name+"/token", "{apiVersion: authentication.k8s.io/v1, kind: TokenRequest, spec: {"+spec+"}}")
}

func newToken(root *apitest.KubeClient, spec string) string {
	var request authenticationv1.TokenRequest
	requestToken(root, "robot", spec).Want(http.StatusCreated).Decode(&request)
	return request.Status.Token
}

// mountedToken binds the Pod web to n1, and returns the token that the node receives for it.
func mountedToken(w *apitest.World) (token string) {
	w.T.Helper()
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindPod, Namespace: "default", Name: "web"})
	pod, err := object.Decode[corev1.Pod](row)
	if err != nil {
		w.T.Fatal(err)
	}
	pod.Spec.NodeName = "n1"
	w.Put(pod)
	err = w.Server.SourcesOf(w.T.Context(), "n1", func(msg *skeinv1.SourcesResponse) error {
		token = string(msg.GetPut().GetData()[corev1.ServiceAccountTokenKey])
		if token != "" || msg.GetSynced() {
			return io.EOF
		}
		return nil
	})
	if !errors.Is(err, io.EOF) || token == "" {
		w.T.Fatalf("the node received no token: %v", err)
	}
	return token
}

func TestPodTokenLastsAsLongAsItsPod(t *testing.T) {
	w, root, advance := newWorld(t)
	pod := w.Kube(mountedToken(w))
	pod.Do("GET", configMaps, "").Want(http.StatusOK)
	pod.Do("GET", base+"secrets", "").Want(http.StatusForbidden, "system:serviceaccount:default:robot")
	pod.Do("GET", "/openid/v1/jwks", "").Want(http.StatusOK, "ES256")
	pod.Do("GET", "/.well-known/openid-configuration", "").Want(http.StatusOK, "jwks_uri")
	advance(30 * 24 * time.Hour)
	pod.Do("GET", configMaps, "").Want(http.StatusOK)

	root.Do("PATCH", base+"pods/web", `{"metadata":{"finalizers":["example.com/hold"]}}`).Want(http.StatusOK)
	root.Do("DELETE", base+"pods/web", "").Want(http.StatusOK)
	pod.Do("GET", configMaps, "").Want(http.StatusOK) // the Pod is shutting down
	advance(2 * time.Minute)
	pod.Do("GET", configMaps, "").Want(http.StatusUnauthorized)
}

func TestWatchEndsWithItsPod(t *testing.T) {
	w, root, _ := newWorld(t)
	pod := w.Kube(newToken(root, "boundObjectRef: {apiVersion: v1, kind: Pod, name: web}"))
	watch := pod.Open("GET", configMaps+"?watch=true", "")
	defer watch.Body.Close()
	if watch.StatusCode != http.StatusOK {
		t.Fatalf("watch: status %d", watch.StatusCode)
	}
	root.Do("DELETE", base+"pods/web", "").Want(http.StatusOK)
	_, _ = io.Copy(io.Discard, watch.Body) // returns only if the server ends the watch
	w.MustApply(`{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {serviceAccountName: robot, containers: [{name: c, image: "i:1"}]}}`)
	pod.Do("GET", configMaps, "").Want(http.StatusUnauthorized)
}

func TestTokenRequest(t *testing.T) {
	w, root, advance := newWorld(t)
	for spec, code := range map[string]int{
		"expirationSeconds: 599":                                         http.StatusUnprocessableEntity,
		"expirationSeconds: 4294967297":                                  http.StatusUnprocessableEntity,
		"boundObjectRef: {apiVersion: v1, kind: Pod, name: missing}":     http.StatusNotFound,
		"boundObjectRef: {apiVersion: v1, kind: Pod, name: web, uid: x}": http.StatusConflict,
		"boundObjectRef: {apiVersion: v1, kind: Pod, name: other}":       http.StatusBadRequest,
		"boundObjectRef: {apiVersion: v1, kind: Service, name: web}":     http.StatusBadRequest,
		"boundObjectRef: {apiVersion: v1, kind: Node, name: n1}":         http.StatusCreated,
	} {
		if got := requestToken(root, "robot", spec); got.Code != code {
			t.Errorf("TokenRequest with %s = %d, want %d: %s", spec, got.Code, code, got.Body)
		}
	}
	requestToken(root, "missing", "").Want(http.StatusNotFound)
	w.Kube(newToken(root, "audiences: [vault]")).Do("GET", configMaps, "").Want(http.StatusUnauthorized)

	short, long := w.Kube(newToken(root, "expirationSeconds: 600, boundObjectRef: {apiVersion: v1, kind: Pod, name: web}")), w.Kube(newToken(root, ""))
	requestToken(long, "robot", "").Want(http.StatusForbidden)
	short.Do("GET", configMaps, "").Want(http.StatusOK)
	advance(12 * time.Minute)
	short.Do("GET", configMaps, "").Want(http.StatusUnauthorized)
	long.Do("GET", configMaps, "").Want(http.StatusOK)
	root.Do("DELETE", base+"serviceaccounts/robot", "").Want(http.StatusOK)
	w.MustApply(account)
	long.Do("GET", configMaps, "").Want(http.StatusUnauthorized)
}

func TestTokenReview(t *testing.T) {
	w, root, _ := newWorld(t)
	user, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "view"})
	if err != nil {
		t.Fatal(err)
	}
	vault := newToken(root, "audiences: [vault]")
	for _, tt := range []struct{ name, token, audiences, wantUser string }{
		{"a Pod's token", mountedToken(w), "", "system:serviceaccount:default:robot"},
		{"matching audience", vault, "other, vault", "system:serviceaccount:default:robot"},
		{"other audience", vault, "", ""},
		{"a user's token", user.GetToken(), "", "skein:token:" + user.GetId()},
		{"a user's token for another audience", user.GetToken(), "vault", ""},
		{"not a token", "ey.x.y", "", ""},
	} {
		var review authenticationv1.TokenReview
		root.Do("POST", reviews, fmt.Sprintf("{apiVersion: authentication.k8s.io/v1, kind: TokenReview, spec: {token: %q, audiences: [%s]}}", tt.token, tt.audiences)).
			Want(http.StatusCreated).Decode(&review)
		if got := review.Status; got.Authenticated != (tt.wantUser != "") || got.User.Username != tt.wantUser {
			t.Errorf("%s: status = %+v, want user %q", tt.name, got, tt.wantUser)
		}
	}
	root.Do("POST", reviews, "{apiVersion: authentication.k8s.io/v1, kind: TokenReview}").Want(http.StatusBadRequest)
}

func TestTokenSecret(t *testing.T) {
	w, root, _ := newWorld(t)
	root.Do("POST", base+"secrets", `{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token,
  metadata: {name: ci, annotations: {kubernetes.io/service-account.name: robot}}}`).Want(http.StatusCreated)
	var secret, written corev1.Secret
	root.Do("GET", base+"secrets/ci", "").Want(http.StatusOK, `"ca.crt"`, `"namespace"`).Decode(&secret)
	client := w.Kube(string(secret.Data[corev1.ServiceAccountTokenKey]))
	client.Do("GET", configMaps, "").Want(http.StatusOK)

	body, err := json.Marshal(&secret)
	if err != nil {
		t.Fatal(err)
	}
	root.Do("PUT", base+"secrets/ci", string(body)).Want(http.StatusOK).Decode(&written)
	if written.ResourceVersion != secret.ResourceVersion {
		t.Error("writing the Secret back unchanged stored its token")
	}
	root.Do("DELETE", base+"secrets/ci", "").Want(http.StatusOK)
	client.Do("GET", configMaps, "").Want(http.StatusUnauthorized)
}
