package connect_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestGetOutputCanBeReapplied(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(shopMap("a"))
	rev := &object.Revision{ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "default", UID: "rev"}}
	w.Put(rev)
	owners := []metav1.OwnerReference{object.ControllerRef(rev)}
	row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindConfigMap, Namespace: "default", Name: "a"})
	revisionCopy, err := object.CopyConfig(row, metav1.ObjectMeta{
		Name: "a-1", Namespace: "default", UID: "copy", Labels: map[string]string{object.LabelCopy: "true", "app": "shop"}, OwnerReferences: owners,
	}, apitest.Vault{})
	if err != nil {
		t.Fatal(err)
	}
	w.Put(revisionCopy)
	putPod(w, "web-1-x", 80, true, func(p *corev1.Pod) { p.OwnerReferences = owners })
	backup := ""
	for _, kind := range []string{"cm", "rev", "pods"} {
		out, err := w.Root.Get(t.Context(), &skeinv1.GetRequest{Kind: kind, Format: skeinv1.Format_FORMAT_YAML})
		if err != nil {
			t.Fatal(err)
		}
		backup += "---\n" + string(out.GetDocument())
	}
	selected := &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "cm"}}, LabelSelector: "app=shop"}
	if out, err := w.Root.Delete(t.Context(), selected); err != nil || len(out.GetDeleted()) != 1 {
		t.Fatalf("delete by selector should skip the revision's copy: %v, %v", out, err)
	}
	if _, err := w.Root.Delete(t.Context(), &skeinv1.DeleteRequest{Objects: []*skeinv1.ObjectRef{{Kind: "pod", Name: "web-1-x"}}}); err != nil {
		t.Fatal(err)
	}
	got, out, err := applyAll(w, &skeinv1.ApplyRequest{}, backup)
	if err != nil || got != "configmap/a created" {
		t.Errorf("reapply = %s, %v; want only configmap/a created from:\n%s", got, err, backup)
	}
	if all := out.GetWarnings(); len(all) != 1 || !strings.Contains(all[0], "that Deployments manage (3)") {
		t.Errorf("got warnings %q, want one about the 3 skipped objects", all)
	}
	if _, _, err := applyAll(w, &skeinv1.ApplyRequest{}, strings.Replace(shopMap("b"), "app: shop", "skein.dev/copy: 'true'", 1)); err == nil {
		t.Error("the copy label was accepted outside a List")
	}
}
