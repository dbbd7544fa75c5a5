package projectcopies_test

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/podsecurity"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// previewer returns a function that creates a preview with a token of a project.
func (w *world) previewer(role, project string) func(name, source string) error {
	token, err := w.Root.CreateToken(w.T.Context(), &skeinv1.CreateTokenRequest{Role: role, Namespace: project})
	if err != nil {
		w.T.Fatal(err)
	}
	client := skeinv1connect.NewProjectCopyServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))

	return func(name, source string) error {
		return apitest.ErrorOf(client.SetProjectCopy(w.T.Context(), &skeinv1.SetProjectCopyRequest{Project: name, Source: source}))
	}
}

func TestProjectTokenCoversOnlyItsPreviews(t *testing.T) {
	w := newWorld(t)
	w.MustApply(namespace("shop, labels: {pod-security.kubernetes.io/enforce: baseline}"))
	w.MustApply(namespace("blog"))
	w.MustApply(namespace("shop-eu"))
	if _, err := w.client.SetProjectCopy(t.Context(), &skeinv1.SetProjectCopyRequest{Project: "shop-staging", Source: "shop"}); err != nil {
		t.Fatal(err)
	}

	create := w.previewer("edit", "shop")
	for range 2 {
		if err := create("shop-pr", "shop"); err != nil {
			t.Fatal(err)
		}
	}
	source := get[corev1.Namespace](w, key(object.KindNamespace, "", "shop"))
	if preview := get[corev1.Namespace](w, key(object.KindNamespace, "", "shop-pr")); !podsecurity.SameEnforcement(source, preview) {
		t.Errorf("the preview does not enforce the source's standard: %v", preview.ObjectMeta)
	}

	for name, err := range map[string]error{
		"another prefix":             create("pr", "shop"),
		"an existing namespace":      create("shop-eu", "shop"),
		"an administrator's preview": create("shop-staging", "shop"),
		"another source":             create("blog-pr", "blog"),
		"a preview as the source":    create("shop-pr-2", "shop-pr"),
		"a preview's token":          w.previewer("edit", "shop-pr")("shop-pr-2", "shop-pr"),
		"the view role":              w.previewer("view", "shop")("shop-new", "shop"),
		"another project's token":    w.previewer("edit", "blog")("shop-pr", "shop"),
	} {
		if connect.CodeOf(err) != connect.CodePermissionDenied {
			t.Errorf("%s: got %v, want a denial", name, err)
		}
	}

	expect := func(want bool, verb, resource, namespace string) {
		t.Helper()
		a := authz.Action(verb, "", resource).In(namespace, namespace)
		if got := w.Backend.Store.Authorizer().Allowed(backend.RoleEdit.User("ci", "shop"), a); got != want {
			t.Errorf("%s: allowed = %v, want %v", a, got, want)
		}
	}
	for _, name := range []string{"shop-pr", "shop-eu", "shop-staging", "shop-new", "blog", ""} {
		expect(name == "shop-pr", "get", "secrets", name)
		expect(name == "shop-pr", "delete", "namespaces", name)
		expect(false, "patch", "namespaces", name)
		expect(false, "create", "namespaces", name)
	}
	expect(false, "delete", "namespaces", "shop")

	// A later project of the same name does not inherit the previews.
	w.collect("shop")
	w.MustApply(namespace("shop"))
	expect(false, "get", "secrets", "shop-pr")
}

func TestProjectTokenCannotEscapeItsLimits(t *testing.T) {
	for want, limit := range map[string]string{
		"ResourceQuota": `{apiVersion: v1, kind: ResourceQuota, metadata: {name: q, namespace: shop}, spec: {hard: {pods: "5"}}}`,
		"a binding": `{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: b},
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}, subjects: [{kind: ServiceAccount, name: a, namespace: shop-pr}]}`,
		"admission policy": `{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: b},
  spec: {policyName: p, validationActions: [Deny], matchResources: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: shop}}}}}`,
	} {
		t.Run(want, func(t *testing.T) {
			w := newWorld(t)
			w.MustApply(limit)
			create := w.previewer("edit", "shop")
			w.wantRefusal(want, func() error { return create("shop-pr", "shop") })
		})
	}
}

func TestAnotherProjectEndsTheRightsOfTheSourcesTokens(t *testing.T) {
	restore := func(source string) func(*world) {
		return func(w *world) {
			other := &world{World: apitest.Start(w.T)}
			other.MustApply(namespace("blog"))
			other.MustApply(namespace("shop-api"))
			if source != "" {
				if _, err := newClient(other.World).SetProjectCopy(w.T.Context(), &skeinv1.SetProjectCopyRequest{Project: "shop-api", Source: source}); err != nil {
					w.T.Fatal(err)
				}
			}
			if _, err := w.RestoreSnapshot(other.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{}); err != nil {
				w.T.Fatal(err)
			}
		}
	}
	apply := func(text string) func(*world) { return func(w *world) { w.MustApply(text) } }
	const deployment = `{apiVersion: apps/v1, kind: Deployment, metadata: {name: api, namespace: shop-api}, spec: {selector: {matchLabels: {a: b}},
  template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: nginx}]}}}}`

	for name, tt := range map[string]struct {
		change func(*world)
		keeps  bool
	}{
		"a restored project":         {change: restore("")},
		"a restored preview of blog": {change: restore("blog")},
		"manifests":                  {change: apply(deployment + "\n---\n" + strings.Replace(deployment, "name: api", "name: worker", 1))},
		"manifests with a Namespace": {change: apply(namespace("shop-api, labels: {a: b}") + "\n---\n" + deployment)},
		"a setting for the preview":  {change: apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: c, namespace: shop-api}}"), keeps: true},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			if err := w.previewer("edit", "shop")("shop-api", "shop"); err != nil {
				t.Fatal(err)
			}

			tt.change(w)
			read := authz.Action("get", "", "secrets").In("shop-api", "password")
			if got := w.Backend.Store.Authorizer().Allowed(backend.RoleEdit.User("ci", "shop"), read); got != tt.keeps {
				t.Errorf("the token can read Secrets: %t, want %t", got, tt.keeps)
			}
		})
	}
}
