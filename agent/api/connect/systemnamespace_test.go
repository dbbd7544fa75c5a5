package connect_test

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object/ingress"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestSystemNamespaceRequiresAdmin(t *testing.T) {
	w := apitest.New(t)
	const (
		namespace = "{apiVersion: v1, kind: Namespace, metadata: {name: skein-system}}"
		secret    = "{apiVersion: v1, kind: Secret, metadata: {name: router.ca, namespace: skein-system}, stringData: {k: " + apitest.SecretValue + "}}"
		pod       = "{apiVersion: v1, kind: Pod, metadata: {name: p, namespace: skein-system}, spec: {containers: [{name: c, image: i}]}}"
	)
	ctx := t.Context()
	editor := clientAs(w, backend.RoleEdit)
	asJSON := skeinv1.Format_FORMAT_JSON
	denied := func(_ any, err error) {
		t.Helper()
		apitest.WantError(t, err, connect.CodePermissionDenied, backend.ExitDenied)
	}
	denied(editor.Apply(ctx, &skeinv1.ApplyRequest{Manifest: []byte(namespace)}))
	w.MustApply(namespace + "\n---\n" + secret)

	ref := &skeinv1.ObjectRef{Kind: "secret", Namespace: "skein-system", Name: "router.ca"}
	get := &skeinv1.GetRequest{Kind: "secret", Namespace: "skein-system", Name: "router.ca", Format: asJSON}
	denied(editor.Get(ctx, get))
	denied(editor.Apply(ctx, &skeinv1.ApplyRequest{Manifest: []byte(pod)}))
	denied(editor.Apply(ctx, &skeinv1.ApplyRequest{Manifest: []byte(secret), DryRun: true, Format: asJSON}))
	denied(editor.Patch(ctx, &skeinv1.PatchRequest{DryRun: &skeinv1.PatchRequest{Object: ref, MergePatch: []byte("{}"), Format: asJSON}}))
	denied(editor.Delete(ctx, &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{ref}}))
	denied(editor.Delete(ctx, &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "namespace", Name: "skein-system"}}}))
	all, err := editor.Get(ctx, &skeinv1.GetRequest{Kind: "secrets", AllNamespaces: true, Format: asJSON})
	if err != nil || strings.Contains(string(all.GetDocument()), canary64) {
		t.Errorf("listing all Secrets as an editor = %s, %v; want the system namespace's Secret omitted", all.GetDocument(), err)
	}
	if got, err := w.Root.Get(ctx, get); err != nil || !strings.Contains(string(got.GetDocument()), canary64) {
		t.Errorf("Get() as an administrator = %s, %v; want the Secret's value", got.GetDocument(), err)
	}
}

func TestEditorCanOnlyRequestRenewal(t *testing.T) {
	w := apitest.New(t)
	w.Put(&ingress.TLSCertificate{
		ObjectMeta: metav1.ObjectMeta{Name: "_.apps.test", UID: "uid"},
		Spec:       ingress.TLSCertificateSpec{Host: "*.apps.test", Issuer: ingress.IssuerLocal},
		Status:     ingress.TLSCertificateStatus{Failures: 1},
	})
	editor := clientAs(w, backend.RoleEdit)
	ref := &skeinv1.ObjectRef{Kind: "cert", Name: "_.apps.test"}
	for patch, want := range map[string]bool{
		`{"metadata":{"annotations":{"skein.dev/renew":"now"}}}`: true,
		`{"spec":{"host":"other.test"}}`:                         false,
		`{"status":{"secret":"default/db"}}`:                     false,
		`{"status":null}`:                                        false,
	} {
		if _, err := editor.Patch(t.Context(), &skeinv1.PatchRequest{Object: ref, MergePatch: []byte(patch)}); (err == nil) != want {
			t.Errorf("patch %s: error = %v, want success: %t", patch, err, want)
		}
	}
	if _, err := editor.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{ref}}); err == nil {
		t.Error("an editor deleted a certificate, which would reset its order counts")
	}
}
