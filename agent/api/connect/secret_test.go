package connect_test

import (
	"bytes"
	"encoding/base64"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

var canary64 = base64.StdEncoding.EncodeToString([]byte(apitest.SecretValue))

// clientAs returns a client with the given role.
func clientAs(w *apitest.World, role backend.Role) skeinv1connect.ClusterServiceClient {
	w.T.Helper()
	token, err := w.Root.CreateToken(w.T.Context(), &skeinv1.CreateTokenRequest{Role: role.String()})
	if err != nil {
		w.T.Fatal(err)
	}
	return w.Client(w.Server.ClientHandler(), token.GetToken())
}

func TestSecretValuesRequireEditRole(t *testing.T) {
	w := apitest.New(t)
	if _, err := w.Apply(apitest.SecretManifest); err != nil {
		t.Fatal(err)
	}
	row, ok := w.Consensus.Store().Get(state.Key{Kind: object.KindSecret, Namespace: "default", Name: "db"})
	if !ok || bytes.Contains(row.Body, []byte(apitest.SecretValue)) || bytes.Contains(row.Body, []byte(canary64)) {
		t.Fatalf("stored Secret: exists = %v, body %s; want it to exist without the plaintext value", ok, row.Body)
	}
	reapplied, err := w.Apply(apitest.SecretManifest)
	if err != nil || reapplied.GetApplied()[0].GetAction() != manifest.Unchanged {
		t.Errorf("applied again: %v, %v; want unchanged", reapplied, err)
	}
	for _, role := range []backend.Role{backend.RoleView, backend.RoleEdit, backend.RoleAdmin} {
		c := clientAs(w, role)
		for _, f := range []skeinv1.Format{skeinv1.Format_FORMAT_JSON, skeinv1.Format_FORMAT_YAML} {
			got, err := c.Get(t.Context(), &skeinv1.GetRequest{Kind: "secret", Name: "db", Format: f})
			watch, werr := c.Watch(t.Context(), &skeinv1.GetRequest{Kind: "secrets", Format: f})
			var seen *skeinv1.WatchResponse
			if werr == nil {
				seen, werr = watch.Receive()
				_ = watch.Close()
			}
			if role == backend.RoleView {
				apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
				apitest.WantError(t, werr, connect.CodePermissionDenied, backend.ExitDenied)
				continue
			}
			if err != nil || !strings.Contains(string(got.GetDocument()), canary64) {
				t.Errorf("Get() in format %s as %s = %s, %v; want the Secret's value", f, role, got.GetDocument(), err)
			}
			if werr != nil || !strings.Contains(string(seen.GetDocument()), canary64) {
				t.Errorf("Watch() in format %s as %s = %s, %v; want the Secret's value", f, role, seen.GetDocument(), werr)
			}
		}
		table, err := c.Get(t.Context(), &skeinv1.GetRequest{Kind: "secrets", Format: skeinv1.Format_FORMAT_WIDE})
		if err != nil || strings.Contains(table.String(), apitest.SecretValue) || len(table.GetTable().GetRows()) != 1 {
			t.Errorf("table as %s = %v, %v; want one row without the Secret's value", role, table, err)
		}
		description, err := c.Describe(t.Context(), &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "secret", Name: "db"}})
		if err != nil || strings.Contains(description.GetText(), apitest.SecretValue) || !strings.Contains(description.GetText(), "password: 19 bytes") {
			t.Errorf("Describe() as %s = %s, %v; want the size of the Secret's value but not the value", role, description.GetText(), err)
		}
	}
}

func TestPatchedSecretIsEncrypted(t *testing.T) {
	w := apitest.New(t)
	if _, err := w.Apply(apitest.SecretManifest); err != nil {
		t.Fatal(err)
	}
	const other = "hunter3-canary-62aa"
	ref := &skeinv1.ObjectRef{Kind: "secret", Name: "db"}
	if _, err := w.Root.Patch(t.Context(), &skeinv1.PatchRequest{Object: ref, MergePatch: []byte(`{"stringData":{"token":"` + other + `"}}`)}); err != nil {
		t.Fatal(err)
	}
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindSecret, Namespace: "default", Name: "db"})
	s, err := object.OpenSecret(row, apitest.Vault{})
	if err != nil || string(s.Data["token"]) != other || string(s.Data["password"]) != apitest.SecretValue || bytes.Contains(row.Body, []byte(other)) {
		t.Errorf("OpenSecret() = %v, %v; want both values, stored encrypted", s, err)
	}
}

func TestNamespacePoliciesRequireAdmin(t *testing.T) {
	w := apitest.New(t)
	edit := clientAs(w, backend.RoleEdit)
	const ns = "apiVersion: v1\nkind: Namespace\nmetadata: {name: ops, annotations: {skein.dev/host-path: allow}}\n"
	_, err := edit.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(ns)})
	apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
	if _, err := w.Apply(ns); err != nil {
		t.Fatal(err)
	}
	_, err = edit.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte("apiVersion: v1\nkind: Namespace\nmetadata: {name: ops}\n")})
	apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
	_, err = edit.Patch(t.Context(), &skeinv1.PatchRequest{
		Object: &skeinv1.ObjectRef{Kind: "ns", Name: "default"}, MergePatch: []byte(`{"metadata":{"annotations":{"skein.dev/host-path":"allow"}}}`),
	})
	apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
	for _, value := range []string{"skein.dev/privileged: allow", "skein.dev/capabilities: NET_ADMIN"} {
		_, err := edit.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte("apiVersion: v1\nkind: Namespace\nmetadata: {name: more, annotations: {" + value + "}}\n")})
		apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
	}
	// An editor may not extend an existing policy either.
	if _, err := w.Apply("apiVersion: v1\nkind: Namespace\nmetadata: {name: more, annotations: {skein.dev/capabilities: NET_ADMIN}}\n"); err != nil {
		t.Fatal(err)
	}
	_, err = edit.Patch(t.Context(), &skeinv1.PatchRequest{
		Object: &skeinv1.ObjectRef{Kind: "ns", Name: "more"}, MergePatch: []byte(`{"metadata":{"annotations":{"skein.dev/capabilities":"NET_ADMIN,SYS_TIME"}}}`),
	})
	apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
}

func TestNamespacePoliciesGateHostAccess(t *testing.T) {
	w := apitest.New(t)
	pod := func(ns, spec string) string {
		return "apiVersion: v1\nkind: Pod\nmetadata: {name: p, namespace: " + ns + "}\nspec:\n  containers:\n  - name: c\n    image: web:1\n" + spec
	}
	const privileged = "    securityContext: {privileged: true}\n"
	const both = privileged + "  volumes: [{name: v, hostPath: {path: /etc}}]\n"
	if _, err := w.Apply("apiVersion: v1\nkind: Namespace\nmetadata: {name: ops, annotations: {skein.dev/privileged: allow}}\n"); err != nil {
		t.Fatal(err)
	}
	capability := func(add string) string { return "    securityContext: {capabilities: {add: [" + add + "]}}\n" }
	if _, err := w.Apply("apiVersion: v1\nkind: Namespace\nmetadata: {name: net, annotations: {skein.dev/capabilities: \"NET_ADMIN, SYS_NICE\"}}\n"); err != nil {
		t.Fatal(err)
	}
	if _, err := w.Apply("apiVersion: v1\nkind: Namespace\nmetadata: {name: bad, annotations: {skein.dev/capabilities: \"CAP_NET_ADMIN\"}}\n"); err == nil || !strings.Contains(err.Error(), "NET_ADMIN") {
		t.Errorf("Apply() of a capability with the CAP_ prefix = %v, want an error that names NET_ADMIN", err)
	}
	for name, tt := range map[string]struct{ manifest, want string }{
		"elsewhere":                     {pod("default", privileged), "spec.containers[0].securityContext.privileged"},
		"one of two policies allowed":   {pod("ops", both), "spec.volumes[0].hostPath"},
		"contradictory fields":          {pod("ops", "    securityContext: {privileged: true, allowPrivilegeEscalation: false}\n"), "cannot be false"},
		"host PID":                      {pod("net", "  hostPID: true\n"), "spec.hostPID"},
		"host IPC":                      {pod("net", "  hostIPC: true\n"), "spec.hostIPC"},
		"host PID and shared processes": {pod("ops", "  hostPID: true\n  shareProcessNamespace: true\n"), "spec.shareProcessNamespace: cannot be true"},
		"capability":                    {pod("default", capability("CHOWN, SYS_TIME")), "spec.containers[0].securityContext.capabilities.add[1]"},
		"unlisted capability":           {pod("net", capability("SYS_TIME")), "spec.containers[0].securityContext.capabilities.add[0]"},
		"all capabilities":              {pod("net", capability("ALL")), "capabilities.add[0]"},
		"init container":                {pod("default", "") + "  initContainers: [{name: i, image: \"web:1\", securityContext: {privileged: true}}]\n", "spec.initContainers[0].securityContext.privileged"},
	} {
		if _, err := w.Apply(tt.manifest); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want an error about %s", name, err, tt.want)
		}
	}
	for _, manifest := range []string{
		pod("ops", privileged), strings.ReplaceAll(pod("ops", capability("SYS_ADMIN")), "name: p,", "name: p2,"), // privileged implies all capabilities
		strings.ReplaceAll(pod("ops", "  hostPID: true\n  hostIPC: true\n"), "name: p,", "name: p3,"),
		strings.ReplaceAll(pod("default", "  shareProcessNamespace: true\n"), "name: p,", "name: p4,"),
		pod("net", capability("NET_ADMIN, CHOWN")), pod("default", capability("NET_BIND_SERVICE")),
	} {
		if _, err := w.Apply(manifest); err != nil {
			t.Errorf("allowed manifest was rejected: %v", err)
		}
	}
}
