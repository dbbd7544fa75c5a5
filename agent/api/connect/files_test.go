package connect_test

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// shopMap returns the manifest of a ConfigMap with the label app=shop.
func shopMap(name string) string {
	return "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: " + name + ", labels: {app: shop}}\n"
}

func TestEnforceNamespace(t *testing.T) {
	w := apitest.New(t)
	w.MustApply("apiVersion: v1\nkind: Namespace\nmetadata: {name: staging}\n")
	named := strings.Replace(shopMap("prod"), "{", "{namespace: default, ", 1)
	w.MustApply(named)
	const want = `the namespace from the provided object "default" does not match the namespace "staging"`
	_, _, err := applyAll(w, &skeinv1.ApplyRequest{Namespace: "staging", EnforceNamespace: true}, shopMap("a")+"---\n"+named)
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("Apply() = %v, want a namespace mismatch", err)
	}
	_, err = w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Manifest: []byte(named), Namespace: "staging", EnforceNamespace: true, KeepGoing: true})
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("Delete() = %v, want a namespace mismatch", err)
	}
	for text, namespace := range map[string]string{named: "default", shopMap("a") + "---\napiVersion: v1\nkind: Namespace\nmetadata: {name: staging}\n": "staging"} {
		if _, _, err := applyAll(w, &skeinv1.ApplyRequest{Namespace: namespace, EnforceNamespace: true}, text); err != nil {
			t.Errorf("apply of %s in a matching namespace: %v", text, err)
		}
	}
	if _, _, err := applyAll(w, &skeinv1.ApplyRequest{Namespace: "staging"}, named); err != nil {
		t.Errorf("the context's default namespace must not conflict: %v", err)
	}
}

func TestDeleteKeepGoing(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(shopMap("a") + "---\n" + shopMap("b"))
	refs := func(names ...string) (out []*skeinv1.ObjectRef) {
		for _, name := range names {
			kind, name, _ := strings.Cut(name, "/")
			out = append(out, &skeinv1.ObjectRef{Kind: kind, Name: name})
		}
		return out
	}
	out, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: refs("cm/a", "cm/ghost", "ns/default", "cm/b"), KeepGoing: true})
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, d := range out.GetDeleted() {
		got = append(got, d.GetObject().GetName())
	}
	for _, f := range out.GetFailures() {
		got = append(got, f.GetMessage())
	}
	want := `a, b, configmap "ghost" not found in namespace default, namespace "default" cannot be deleted`
	if strings.Join(got, ", ") != want {
		t.Errorf("got %q\nwant %s", got, want)
	}
	w.MustApply(shopMap("a"))
	if _, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: refs("cm/ghost", "cm/a")}); err == nil {
		t.Error("Delete() of a missing object without KeepGoing succeeded, want an error")
	}
}
