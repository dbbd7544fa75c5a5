package api_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/auth/audit"
	"github.com/skein-dev/skein/agent/auth/authz"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/internal/network/route"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestEveryProcedureDeclaresPermissions(t *testing.T) {
	apitest.New(t).Server.CheckProcedures(t)
}

// shopUser is a user whose token is limited to the namespace shop. The namespace bank exists too.
type shopUser struct {
	clients
	w         *apitest.World
	id, token string
}

func newShopUser(w *apitest.World, role string) *shopUser {
	w.T.Helper()
	w.MustApply("{apiVersion: v1, kind: Namespace, metadata: {name: shop}}\n---\n{apiVersion: v1, kind: Namespace, metadata: {name: bank}}")
	token, err := w.Root.CreateToken(w.T.Context(), &skeinv1.CreateTokenRequest{Role: role, Namespace: "shop"})
	if err != nil {
		w.T.Fatal(err)
	}
	conn := w.Dial(w.Server.ClientHandler(), token.GetToken())
	return &shopUser{w: w, id: token.GetId(), token: token.GetToken(), clients: clients{
		skeinv1connect.NewClusterServiceClient(conn), skeinv1connect.NewInsideServiceClient(conn), skeinv1connect.NewImageServiceClient(conn),
		skeinv1connect.NewRolloutServiceClient(conn), skeinv1connect.NewExplainServiceClient(conn), skeinv1connect.NewStorageServiceClient(conn),
		skeinv1connect.NewVolumeBackupServiceClient(conn), skeinv1connect.NewVolumeServiceClient(conn), skeinv1connect.NewPlacementServiceClient(conn),
		skeinv1connect.NewVolumeSnapshotServiceClient(conn),
		skeinv1connect.NewVolumeSnapshotReadServiceClient(conn),
	}}
}

func (u *shopUser) apply(manifest string) error {
	return apitest.ErrorOf(u.Apply(u.w.T.Context(), &skeinv1.ApplyRequest{Manifest: []byte(manifest), Namespace: "shop", Allow: true}))
}

// bind returns a binding of a role to a user in a namespace, or in the cluster if namespace is empty.
func bind(namespace, roleKind, role, user string) string {
	kind := "ClusterRoleBinding"
	meta := "name: " + role
	if namespace != "" {
		kind = "RoleBinding"
		meta = meta + ", namespace: " + namespace
	}
	return fmt.Sprintf("{apiVersion: rbac.authorization.k8s.io/v1, kind: %s, metadata: {%s}, roleRef: {kind: %s, name: %s}, subjects: [{kind: User, name: %q}]}", kind, meta, roleKind, role, user)
}

func roleWith(kind, name, rule string) string {
	return fmt.Sprintf("{apiVersion: rbac.authorization.k8s.io/v1, kind: %s, metadata: {name: %s}, rules: [%s]}\n---\n", kind, name, rule)
}

func TestNamespaceTokenIsConfined(t *testing.T) {
	u := newShopUser(apitest.New(t), "admin")
	ctx := t.Context()
	for _, ns := range []string{"shop", "bank", "default", ""} {
		pod := &skeinv1.ObjectRef{Kind: "pod", Namespace: ns, Name: "p"}
		patch := &skeinv1.PatchRequest{Object: pod}
		change := &skeinv1.ChangeRolloutRequest{Object: pod}
		own := &skeinv1.ObjectRef{Kind: "pod", Namespace: "shop", Name: "p"}
		exec, err := u.Exec(ctx)
		if err == nil {
			_ = exec.Send(&skeinv1.ExecRequest{Message: &skeinv1.ExecRequest_Start{Start: &skeinv1.ExecStart{Pod: pod}}}) // the response carries the error
			_ = exec.CloseSend()
		}
		for name, err := range map[string]error{
			"Exec":              apitest.FirstError(exec, err),
			"Apply":             apitest.ErrorOf(u.Apply(ctx, &skeinv1.ApplyRequest{Namespace: ns, Manifest: []byte("{apiVersion: v1, kind: Secret, metadata: {name: s}}")})),
			"Get":               apitest.ErrorOf(u.Get(ctx, &skeinv1.GetRequest{Kind: "secrets", Namespace: ns, Format: skeinv1.Format_FORMAT_JSON})),
			"Watch":             apitest.FirstError(u.Watch(ctx, &skeinv1.GetRequest{Kind: "events", Namespace: ns})),
			"Describe":          apitest.ErrorOf(u.Describe(ctx, &skeinv1.DescribeRequest{Object: pod})),
			"Explain":           apitest.ErrorOf(u.Explain(ctx, &skeinv1.ExplainRequest{Object: pod})),
			"Patch":             apitest.ErrorOf(u.Patch(ctx, patch)),
			"Patch dry run":     apitest.ErrorOf(u.Patch(ctx, &skeinv1.PatchRequest{Object: own, DryRun: patch})),
			"Rollout dry run":   apitest.ErrorOf(u.ChangeRollout(ctx, &skeinv1.ChangeRolloutRequest{Object: own, DryRun: change})),
			"Delete":            apitest.ErrorOf(u.Delete(ctx, &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{pod}})),
			"Delete selected":   apitest.ErrorOf(u.Delete(ctx, &skeinv1.DeleteRequest{Namespace: ns, LabelSelector: "a", Objects: []*skeinv1.ObjectRef{{Kind: "pod"}}})),
			"Logs":              apitest.FirstError(u.Logs(ctx, &skeinv1.LogsRequest{Namespace: ns, Objects: []*skeinv1.ObjectRef{own, {Name: "p"}}})),
			"Logs by selector":  apitest.FirstError(u.Logs(ctx, &skeinv1.LogsRequest{Namespace: ns, LabelSelector: "a"})),
			"CopyOut":           apitest.FirstError(u.CopyOut(ctx, &skeinv1.CopyOutRequest{Pod: pod, Path: "/"})),
			"ReadSnapshot":      apitest.FirstError(u.ReadSnapshot(ctx, &skeinv1.ReadSnapshotRequest{Namespace: ns, Claim: "c", Snapshot: "s"})),
			"ListSnapshotFiles": apitest.ErrorOf(u.ListSnapshotFiles(ctx, &skeinv1.ReadSnapshotRequest{Namespace: ns, Claim: "c", Snapshot: "s"})),
			"Top":               apitest.ErrorOf(u.Top(ctx, &skeinv1.TopRequest{Kind: "pods", Namespace: ns})),
			"UsageHistory":      apitest.ErrorOf(u.UsageHistory(ctx, &skeinv1.UsageHistoryRequest{Object: pod})),
			"ListVolumes":       apitest.ErrorOf(u.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: ns})),
			"SaveVolume":        apitest.FirstError(u.SaveVolume(ctx, &skeinv1.SaveVolumeRequest{Namespace: ns, Claim: "c"})),
			"RemoveVolumes":     apitest.ErrorOf(u.RemoveVolumes(ctx, &skeinv1.RemoveVolumesRequest{Namespace: ns, Claims: []string{"c"}})),
		} {
			if denied := connect.CodeOf(err) == connect.CodePermissionDenied; denied != (ns != "shop") {
				t.Errorf("%s in namespace %q: %v", name, ns, err)
			}
		}
	}
	for name, err := range map[string]error{
		"Get -A":         apitest.ErrorOf(u.Get(ctx, &skeinv1.GetRequest{Kind: "pods", Namespace: "shop", AllNamespaces: true})),
		"Get nodes":      apitest.ErrorOf(u.Get(ctx, &skeinv1.GetRequest{Kind: "nodes", Namespace: "shop"})),
		"Get namespaces": apitest.ErrorOf(u.Get(ctx, &skeinv1.GetRequest{Kind: "ns", Namespace: "shop"})),
		"Top -A":         apitest.ErrorOf(u.Top(ctx, &skeinv1.TopRequest{Kind: "pods", Namespace: "shop", AllNamespaces: true})),
		"Doctor":         apitest.ErrorOf(u.Doctor(ctx, &skeinv1.DoctorRequest{})),
		"CheckSites":     apitest.ErrorOf(u.CheckSites(ctx, &skeinv1.CheckSitesRequest{Url: "http://bank.test"})),
		"PruneImages":    apitest.ErrorOf(u.PruneImages(ctx, &skeinv1.PruneImagesRequest{})),
		"Drain":          apitest.FirstError(u.Drain(ctx, &skeinv1.DrainRequest{Node: "n1", Shutdown: true})),
		"CreateToken":    apitest.ErrorOf(u.CreateToken(ctx, &skeinv1.CreateTokenRequest{Role: "view", Namespace: "shop"})),
		"AuditLog":       apitest.ErrorOf(u.AuditLog(ctx, &skeinv1.AuditLogRequest{Namespace: "shop"})),
		"Activate":       apitest.ErrorOf(u.ActivateBindings(ctx, &skeinv1.ActivateBindingsRequest{All: true})),
		"SaveSnapshot":   apitest.FirstError(u.SaveSnapshot(ctx, &skeinv1.SaveSnapshotRequest{})),
	} {
		if connect.CodeOf(err) != connect.CodePermissionDenied {
			t.Errorf("%s: got %v, want a denial", name, err)
		}
	}
}

func TestNamespaceUserChecksOwnURL(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "view")
	for host, namespaces := range map[string][]string{"shop.test": {"shop"}, "bank.test": {"bank"}, "shared.test": {"shop", "bank"}} {
		site := &ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: ingress.SiteName(host), UID: types.UID(host)}, Spec: ingress.SiteSpec{Host: host, Owner: namespaces[0]}}
		for _, namespace := range namespaces {
			site.Spec.Rules = append(site.Spec.Rules, route.Rule{Type: route.Prefix, Path: "/" + namespace, Namespace: namespace, Ingress: "web"})
		}
		w.Put(site)
	}
	for address, allowed := range map[string]bool{
		"https://shop.test/cart": true, "https://shop.test:8443": false, "https://bank.test": false, "https://shared.test": false, "https://other.test": false,
	} {
		_, err := u.CheckSites(t.Context(), &skeinv1.CheckSitesRequest{Url: address})
		if allowed && err != nil || !allowed && (connect.CodeOf(err) != connect.CodePermissionDenied || strings.Contains(err.Error(), "bank")) {
			t.Errorf("checking %s: %v; want success: %t, and otherwise a denial that names no namespace", address, err, allowed)
		}
	}
}

func TestErrorsHideOtherNamespaces(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "edit")
	service := "{apiVersion: v1, kind: Service, metadata: {name: %s, namespace: %s}, spec: {type: NodePort, ports: [{port: 80, nodePort: 30080}]}}"
	w.MustApply(fmt.Sprintf(service, "vault", "bank"))
	for _, err := range []error{
		u.apply(fmt.Sprintf(service, "web", "shop")),
		apitest.ErrorOf(u.Get(t.Context(), &skeinv1.GetRequest{Kind: "svc", Namespace: "shop", Name: "vault"})),
	} {
		if err == nil || connect.CodeOf(err) == connect.CodePermissionDenied || strings.Contains(err.Error()+apitest.Hint(err), "bank") {
			t.Errorf("got %v (hint %q), want an error that does not name the other namespace", err, apitest.Hint(err))
		}
	}
}

func TestNamespaceTokenEndsWithItsNamespace(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "view")
	w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop", UID: "another"}})
	_, err := u.Get(t.Context(), &skeinv1.GetRequest{Kind: "pods", Namespace: "shop"})
	apitest.WantError(t, err, connect.CodeUnauthenticated, backend.ExitDenied)
}

func TestNoEscalation(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "admin")
	w.MustApply(roleWith("ClusterRole", "storage", `{apiGroups: [""], resources: [persistentvolumes, namespaces], verbs: ["*"]}, `+
		`{apiGroups: [skein.dev], resources: [tokens], verbs: [create]}, {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles], verbs: [create]}`) +
		bind("", "ClusterRole", "storage", "skein:token:"+u.id))
	volume := "{apiVersion: v1, kind: PersistentVolume, metadata: {name: v}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], %s}}"
	for _, tt := range []struct{ manifest, want string }{
		{roleWith("Role", "jobs", `{apiGroups: ["", batch], resources: [pods, jobs], verbs: [get, create]}`) + bind("shop", "Role", "jobs", "bob"), ""},
		{bind("shop", "ClusterRole", "edit", "bob"), ""},
		{fmt.Sprintf(volume, "hostPath: {path: /srv}"), "hostvolumes"},
		{fmt.Sprintf(volume, "nfs: {server: 192.0.2.9, path: /srv}"), ""},
		{roleWith("Role", "quota", `{apiGroups: [""], resources: [resourcequotas], verbs: [get, delete]}`), "not currently held: delete resourcequotas;"},
		{roleWith("Role", "jobs", `{apiGroups: ["*"], resources: ["*"], verbs: ["*"]}`), "not currently held"},
		{bind("shop", "ClusterRole", "cluster-admin", "bob"), "not currently held"},
		{bind("shop", "Role", "later", "bob"), "does not exist"},
		{bind("bank", "ClusterRole", "view", "bob"), "permission denied"},
		{"{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: all}, aggregationRule: {clusterRoleSelectors: [{matchLabels: {a: b}}]}}", "not currently held"},
		{roleWith("ClusterRole", "view", ""), "is built in"},
		{"{apiVersion: v1, kind: Namespace, metadata: {name: shop, annotations: {skein.dev/host-path: allow}}}", "podpolicies"},
		{`{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {hostPID: true, containers: [{name: c, image: "i:1"}]}}`, "does not allow"},
	} {
		if err := u.apply(tt.manifest); (err == nil) != (tt.want == "") || err != nil && !strings.Contains(err.Error(), tt.want) {
			t.Errorf("apply %s\ngot %v, want %q", tt.manifest, err, tt.want)
		}
	}
	for req, allowed := range map[*skeinv1.CreateTokenRequest]bool{{Role: "edit", Namespace: "shop"}: true, {Role: "view", Namespace: "bank"}: false, {Role: "view"}: false, {}: false} {
		if _, err := u.CreateToken(t.Context(), req); (err == nil) != allowed {
			t.Errorf("CreateToken(%v) = %v, want allowed = %t", req, err, allowed)
		}
	}
}

func TestOldBindingsStayInactive(t *testing.T) {
	w := apitest.New(t)
	bobMayView := func(w *apitest.World) bool {
		return w.Backend.Store.Authorizer().Allowed(authz.User{Name: "bob"}, authz.Action("list", "", "pods"))
	}
	restored := func() *apitest.World {
		other := apitest.Start(t)
		if _, err := other.RestoreSnapshot(w.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{}); err != nil {
			t.Fatal(err)
		}
		return other
	}
	w.Put(&rbacv1.ClusterRoleBinding{
		ObjectMeta: metav1.ObjectMeta{Name: "view", UID: "old"},
		RoleRef:    rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: "view"},
		Subjects:   []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: "User", Name: "alice"}},
	})
	manifest := bind("", "ClusterRole", "view", "bob")
	applied, err := w.Apply(manifest)
	if err != nil || !strings.Contains(fmt.Sprint(applied.GetWarnings()), "skein auth activate clusterrolebinding/view") {
		t.Errorf("Apply() = %v, %v; want a warning", applied, err)
	}
	_, _ = w.Apply(strings.Replace(manifest, "name: view}", `name: view, annotations: {skein.dev/active: "true"}}`, 1)) // may be rejected or ignored
	if status, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{}); err != nil || !strings.Contains(status.GetText(), "clusterrolebinding/view") {
		t.Errorf("Status() = %v, %v; want it to list the binding", status, err)
	}
	if bobMayView(w) || bobMayView(restored()) {
		t.Fatal("the binding took effect without being activated")
	}
	if _, err := w.Root.ActivateBindings(t.Context(), &skeinv1.ActivateBindingsRequest{All: true}); err != nil {
		t.Fatal(err)
	}
	w.MustApply(strings.Replace(manifest, "name: view}", "name: view, labels: {a: b}}", 1))
	if !bobMayView(w) || !bobMayView(restored()) {
		t.Error("the activated binding has no effect after an apply or a restore")
	}
}

func TestWatchEndsWithItsPermission(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "view")
	w.MustApply(bind("bank", "ClusterRole", "view", "skein:token:"+u.id))
	stream, err := u.Watch(t.Context(), &skeinv1.GetRequest{Kind: "pods", Namespace: "bank"})
	if err == nil {
		_, err = stream.Receive()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = stream.Close() }()
	if _, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "rolebinding", Namespace: "bank", Name: "view"}}}); err != nil {
		t.Fatal(err)
	}
	for err == nil {
		_, err = stream.Receive()
	}
	if connect.CodeOf(err) != connect.CodePermissionDenied {
		t.Errorf("the watch ended with %v, want a denial", err)
	}
}

// auditLines returns the user's audit entries in a short form.
func (u *shopUser) auditLines() (lines []string) {
	u.w.T.Helper()
	resp, err := u.w.Root.AuditLog(u.w.T.Context(), &skeinv1.AuditLogRequest{User: u.id})
	if err != nil {
		u.w.T.Fatal(err)
	}
	for _, entry := range resp.GetEntries() {
		var e audit.Entry
		if err := json.Unmarshal([]byte(entry), &e); err != nil {
			u.w.T.Fatal(err)
		}
		lines = append(lines, fmt.Sprintf("%s %s %s/%s %d", e.Verb, e.Resource, e.Namespace, e.Name, e.Code))
	}
	return lines
}

func TestAuditLog(t *testing.T) {
	w := apitest.New(t)
	w.Backend.Cfg.Audit = audit.New(t.TempDir(), audit.DefaultFileSize)
	u := newShopUser(w, "edit")
	ctx := t.Context()
	// The log reports the outcome of each call.
	_ = u.apply("{apiVersion: v1, kind: Secret, metadata: {name: s}, stringData: {k: v}}")
	_ = u.apply("{apiVersion: v1, kind: Secret, metadata: {name: s, namespace: bank}}")
	_, _ = u.Get(ctx, &skeinv1.GetRequest{Kind: "secrets", Namespace: "shop"})
	_, _ = u.Get(ctx, &skeinv1.GetRequest{Kind: "secrets", Namespace: "shop", Name: "s", Format: skeinv1.Format_FORMAT_YAML})
	_, _ = u.Get(ctx, &skeinv1.GetRequest{Kind: "secrets", Namespace: "bank", Format: skeinv1.Format_FORMAT_YAML})
	_, _ = u.Delete(ctx, &skeinv1.DeleteRequest{Namespace: "shop", Objects: []*skeinv1.ObjectRef{{Kind: "secret", Name: "s"}}})
	want := []string{"create secrets shop/s 200", "apply secrets bank/s 403", "get secrets shop/s 200", "list secrets bank/ 403", "delete secrets shop/s 200"}
	if diff := cmp.Diff(want, u.auditLines()); diff != "" {
		t.Errorf("audit log (-want +got):\n%s", diff)
	}
}
