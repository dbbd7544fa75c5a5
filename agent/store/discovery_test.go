package store

import (
	"errors"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object/manifest"
)

const (
	socketGrant = "skein.dev/discovery: allow"
	socketPod   = "\n---\n{apiVersion: v1, kind: Pod, metadata: {name: traefik, namespace: proxy, annotations: {skein.dev/discovery-socket: socket}}, " +
		"spec: {containers: [{name: c, image: 'traefik:3'}], volumes: [{name: socket, emptyDir: {}}]}}"
)

func proxyWith(annotations ...string) string {
	return "{apiVersion: v1, kind: Namespace, metadata: {name: proxy, annotations: {" + strings.Join(annotations, ", ") + "}}}"
}

// expectApply checks that the error or the warnings of an apply contain want. If that is empty, there must be none.
func expectApply(t *testing.T, s *Store, by Writer, text, want string) {
	t.Helper()
	var got string
	if list, err := manifest.Parse("t.yaml", []byte(text), DefaultNamespace); err != nil {
		got = "error: " + err.Error()
	} else if done, err := s.Apply(t.Context(), by, list, ApplyOptions{Force: true}); err != nil {
		got = "error: " + err.Error()
	} else {
		for _, r := range done.Results {
			got += strings.Join(r.Warnings, "\n")
		}
	}

	if !strings.Contains(got, want) || (want == "") != (got == "") {
		t.Errorf("apply %s\ngot  %q\nwant %q", text, got, want)
	}
}

func TestOnlyAdministratorsGrantDiscovery(t *testing.T) {
	s := newStore()
	user := Writer{Can: editor(errors.New("denied"))}
	const listsShop = "skein.dev/discovery.shop: allow"

	expectApply(t, s, user, proxyWith(socketGrant), "error: denied")
	expectApply(t, s, user, proxyWith(listsShop), "error: denied")
	expectApply(t, s, admin, proxyWith(socketGrant, listsShop), "proxy and shop; behind a proxy, these projects can redirect each other's sites")

	expectApply(t, s, user, proxyWith(socketGrant, listsShop, "skein.dev/discovery.bank: allow"), "error: denied")
	expectApply(t, s, user, proxyWith(socketGrant), "error: denied")
	expectApply(t, s, user, proxyWith(socketGrant, listsShop), "")

	const logs = "skein.dev/discovery-logs: allow"
	expectApply(t, s, user, proxyWith(socketGrant, listsShop, logs), "error: denied")
	expectApply(t, s, admin, proxyWith(socketGrant, listsShop, logs), "serves the logs of all projects that it lists")
}

func TestDiscoverySocketNeedsTheGrant(t *testing.T) {
	const refused = `error: namespace "proxy" does not allow its Pods to use the discovery socket`
	const privileged = "{apiVersion: v1, kind: Namespace, metadata: {name: proxy, labels: {pod-security.kubernetes.io/enforce: privileged}}}"
	s := newStore()
	user := Writer{Can: editor(errors.New("denied"))}

	expectApply(t, s, user, proxyWith()+socketPod, refused)
	expectApply(t, s, admin, privileged+socketPod, refused)
	if _, err := s.Apply(t.Context(), user, manifests(t, proxyWith()+socketPod), ApplyOptions{Allow: true}); err == nil {
		t.Error("--allow has granted the socket to a user who is no administrator")
	}

	expectApply(t, s, admin, proxyWith(socketGrant), "lists the names, labels, addresses and resource usage of the services in proxy")
	if _, err := s.Apply(t.Context(), user, manifests(t, proxyWith(socketGrant)+socketPod), ApplyOptions{}); err != nil {
		t.Errorf("with the grant: %v", err)
	}
}

func TestDiscoveryGrantIsChecked(t *testing.T) {
	const oldProject = "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n---\n" +
		"{apiVersion: apps/v1, kind: Deployment, metadata: {name: web, namespace: shop, labels: {app.kubernetes.io/part-of: shop}}, spec: " +
		"{selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: 'web:1'}]}}}}\n---\n"

	for name, tt := range map[string]struct{ text, want string }{
		"other value":       {proxyWith("skein.dev/discovery.shop: 'true'"), `must be "allow"`},
		"invalid namespace": {proxyWith("skein.dev/discovery.a.b: allow"), "must not contain dots"},
		"other kind":        {"{apiVersion: v1, kind: ConfigMap, metadata: {name: c, annotations: {skein.dev/discovery.shop: allow}}}", "only valid on Namespaces"},
		"no socket":         {proxyWith("skein.dev/discovery.shop: allow"), "skein annotate namespace proxy skein.dev/discovery=allow"},
		"missing namespace": {proxyWith(socketGrant, "skein.dev/discovery.shpo: allow"), "the namespace shpo does not exist"},
	} {
		t.Run(name, func(t *testing.T) { expectApply(t, newStore(), admin, tt.text, tt.want) })
	}

	s := newStore()
	if _, err := s.Apply(t.Context(), admin, manifests(t, oldProject+proxyWith()), ApplyOptions{}); err != nil {
		t.Fatal(err)
	}
	expectApply(t, s, admin, proxyWith(socketGrant, "skein.dev/discovery.shop: allow"), "the services of shop are listed after the next apply")
}
