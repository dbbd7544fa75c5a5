package api_test

import (
	"fmt"
	"net/http"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/auth/audit"
)

// The user has every permission in one namespace, and none in the other or in the cluster.
func TestKubeDeniesEveryVerbWithoutPermission(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "admin")
	w.MustApply(bind("shop", "ClusterRole", "cluster-admin", "skein:token:"+u.id))
	client := w.Kube(u.token)
	before := w.Consensus.Store().Index()
	tried := 0
	for _, r := range w.Server.KubeResources() {
		if strings.HasPrefix(r.Resource, "selfsubject") {
			continue
		}
		root := path.Join("/apis", r.Group, r.Version)
		if r.Group == "" {
			root = "/api/v1"
		}
		collection := path.Join(root, r.Resource)
		paths := []string{collection}
		if r.Namespaced {
			collection = path.Join(root, "namespaces/bank", r.Resource)
			paths = append(paths, collection)
		}
		paths = append(paths, path.Join(collection, "bank", r.Subresource))
		if r.Stored != nil {
			paths = append(paths, collection+"/bank/status", collection+"/bank/scale", collection+"?watch=true")
		}
		for _, p := range paths {
			for _, method := range []string{http.MethodGet, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete} {
				client.Do(method, p, "").Want(http.StatusForbidden, "cannot")
				tried++
			}
		}
	}
	if after := w.Consensus.Store().Index(); tried == 0 || after != before {
		t.Errorf("%d denied requests moved the index from %d to %d", tried, before, after)
	}
}

func TestKubeAccessReviews(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "admin")
	user, root := w.Kube(u.token), w.Kube("")
	const base, body = "/apis/authorization.k8s.io/v1/", "{apiVersion: authorization.k8s.io/v1, kind: %s, spec: {%s}}"
	listPods := "resourceAttributes: {verb: list, resource: pods, namespace: %s}"
	for namespace, allowed := range map[string]string{"shop": `"allowed":true`, "bank": `"allowed":false`} {
		action := fmt.Sprintf(listPods, namespace)
		user.Do("POST", base+"selfsubjectaccessreviews", fmt.Sprintf(body, "SelfSubjectAccessReview", action)).Want(201, allowed)
		root.Do("POST", base+"subjectaccessreviews", fmt.Sprintf(body, "SubjectAccessReview", `groups: ["skein:namespace:shop:view"], `+action)).Want(201, allowed)
	}
	local := base + "namespaces/shop/localsubjectaccessreviews"
	user.Do("POST", local, fmt.Sprintf(body, "LocalSubjectAccessReview", "user: bob, "+fmt.Sprintf(listPods, "shop"))).Want(201, `"allowed":false`)
	user.Do("POST", local, fmt.Sprintf(body, "LocalSubjectAccessReview", "user: bob, "+fmt.Sprintf(listPods, "bank"))).Want(422)
	user.Do("POST", base+"selfsubjectaccessreviews", fmt.Sprintf(body, "SelfSubjectAccessReview", "")).Want(422)
	user.Do("POST", base+"selfsubjectrulesreviews", fmt.Sprintf(body, "SelfSubjectRulesReview", "namespace: shop")).Want(201, "rolebindings")
	user.Do("POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", "{apiVersion: authentication.k8s.io/v1, kind: SelfSubjectReview}").Want(201, "skein:token:"+u.id)
}

func TestKubeRolesAndImpersonation(t *testing.T) {
	w := apitest.New(t)
	w.Backend.Cfg.Audit = audit.New(t.TempDir(), audit.DefaultFileSize)
	u := newShopUser(w, "admin")
	user, root := w.Kube(u.token), w.Kube("")
	const group, pods = "/apis/rbac.authorization.k8s.io/v1/", "/api/v1/namespaces/shop/pods"
	root.Do("GET", group+"clusterroles/edit", "").Want(200, "pods/exec")
	root.Do("GET", group+"clusterrolebindings", "").Want(200, "system:discovery")

	user.Do("POST", group+"namespaces/shop/rolebindings", bind("shop", "ClusterRole", "cluster-admin", "bob")).Want(403, "not currently held")
	root.Do("GET", pods, "", "Impersonate-User", "bob").Want(403)
	user.Do("POST", group+"namespaces/shop/rolebindings", bind("shop", "ClusterRole", "view", "bob")).Want(201)
	root.Do("GET", pods, "", "Impersonate-User", "bob").Want(200)
	user.Do("PUT", group+"namespaces/shop/rolebindings/view", bind("shop", "ClusterRole", "view", "carol")).Want(200)
	root.Do("GET", pods, "", "Impersonate-User", "carol").Want(200)

	user.Do("GET", pods, "", "Impersonate-User", "carol").Want(403, "impersonate")
	user.Do("GET", pods, "", "Impersonate-User", "system:serviceaccount:shop:ci", "Impersonate-Group", "system:masters").Want(403, "impersonate")
	user.Do("GET", pods, "", "Impersonate-User", "system:serviceaccount:shop:ci").Want(403, "cannot list")
	if lines := u.auditLines(); !slices.Contains(lines, "update rolebindings shop/view 200") {
		t.Errorf("audit log = %q, want the update of the binding", lines)
	}
}

func TestKubeErrorsHideOtherNamespaces(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "edit")
	const services = "/api/v1/namespaces/shop/services"
	service := "{apiVersion: v1, kind: Service, metadata: {name: %s, namespace: %s}, spec: {type: NodePort, ports: [{port: 80, nodePort: 30080}]}}"
	w.MustApply(fmt.Sprintf(service, "vault", "bank"))
	w.Kube("").Do("POST", services, fmt.Sprintf(service, "web", "shop")).Want(422, "service bank/vault")
	w.Kube(u.token).Do("POST", services, fmt.Sprintf(service, "web", "shop")).Want(422, "service (hidden)")
}

func TestKubeSuggestsNamespaceOnlyIfItHelps(t *testing.T) {
	w := apitest.New(t)
	k := w.Kube(newShopUser(w, "edit").token)
	for path, want := range map[string]bool{"/pods": true, "/namespaces/default/pods": true, "/namespaces": false, "/namespaces/default": false, "/nodes": false} {
		if got := k.Do("GET", "/api/v1"+path, ""); got.Code != 403 || strings.Contains(got.Body, "use -n shop") != want {
			t.Errorf("GET %s = %d %s; want 403, and a hint about -n: %t", path, got.Code, got.Body, want)
		}
	}
}
