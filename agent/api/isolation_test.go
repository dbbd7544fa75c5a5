package api_test

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestIngressWarningsHideOtherNamespaces(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "edit")
	const ingress = `{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: %s, namespace: %s}, spec: {%s
  rules: [{host: %q, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}}`
	w.MustApply(fmt.Sprintf(ingress, "bank-login", "bank", "", "taken.test"))
	w.MustApply(fmt.Sprintf(ingress, "bank-early", "bank", "", "bank-early.x.test"))
	if err := u.apply(fmt.Sprintf(ingress, "all", "shop", "", "*.x.test")); err != nil {
		t.Fatal(err)
	}
	w.MustApply(fmt.Sprintf(ingress, "bank-late", "bank", "", "bank-late.x.test"))
	for _, manifest := range []string{fmt.Sprintf(ingress, "one", "shop", "", "taken.test"), fmt.Sprintf(ingress, "all", "shop", "", "*.x.test")} {
		applied, err := u.Apply(t.Context(), &skeinv1.ApplyRequest{Manifest: []byte(manifest), Namespace: "shop"})
		if got := fmt.Sprint(applied); err != nil || strings.Contains(got, "bank") || !strings.Contains(got, "(hidden)") {
			t.Errorf("Apply() = %s, %v; want a warning that hides the other namespace", got, err)
		}
	}
}

func TestStoredMessagesHideOtherNamespaces(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "view")
	const message = "Preempted by Pod bank/payroll"
	meta := metav1.ObjectMeta{Name: "p", Namespace: "shop", UID: "p"}
	w.Put(&corev1.Pod{
		ObjectMeta: meta, Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "i:1"}}},
		Status: corev1.PodStatus{Conditions: []corev1.PodCondition{{Type: corev1.DisruptionTarget, Message: message}}},
	})
	w.Put(&corev1.Event{ObjectMeta: meta, Message: message, Source: corev1.EventSource{Component: "leader"}})
	const want = "Preempted by Pod (hidden)"
	for _, path := range []string{shopPods, shopPods + "/p", "/api/v1/namespaces/shop/events", "/apis/events.k8s.io/v1/namespaces/shop/events/p"} {
		w.Kube(u.token).Do("GET", path, "").Want(200, want)
		w.Kube("").Do("GET", path, "").Want(200, message)
	}
	w.Kube(u.token).Do("GET", shopPods+"?watch=true&timeoutSeconds=1", "").Want(200, want)
	for _, kind := range []string{"pods", "events"} {
		got, err := u.Get(t.Context(), &skeinv1.GetRequest{Kind: kind, Namespace: "shop", Format: skeinv1.Format_FORMAT_YAML})
		if err != nil || !strings.Contains(string(got.GetDocument()), want) {
			t.Errorf("Get(%s) = %s, %v; want %q", kind, got.GetDocument(), err, want)
		}
	}
}

func TestEventsStayInTheirNamespace(t *testing.T) {
	w := apitest.New(t)
	u := newShopUser(w, "edit")
	w.MustApply(bind("default", "ClusterRole", "edit", "skein:token:"+u.id) + "\n---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: vault, namespace: bank}}")
	uidOf := func(key state.Key) string {
		row, _ := w.Backend.Cfg.Consensus.Store().Get(key)
		return row.UID
	}
	vault, bank := uidOf(state.Key{Kind: object.KindConfigMap, Namespace: "bank", Name: "vault"}), uidOf(state.Key{Kind: object.KindNamespace, Name: "bank"})
	for i, tt := range []struct {
		namespace, about string
		code             int
	}{
		{"shop", "kind: ConfigMap, namespace: shop, name: deleted, uid: '7777'", 201},
		{"shop", "kind: ConfigMap, namespace: bank, name: vault", 422},
		{"shop", fmt.Sprintf("kind: ConfigMap, namespace: shop, name: vault, uid: %q", vault), 403},
		{"shop", "kind: Namespace, namespace: shop, name: bank", 403},
		{"default", "kind: Node, name: n1", 403},
		// The cluster cannot check the UID of an unknown kind.
		{"shop", fmt.Sprintf("kind: Other, namespace: shop, name: vault, uid: %q", vault), 201},
		{"default", fmt.Sprintf("kind: Other, namespace: default, name: bank, uid: %q", bank), 201},
	} {
		event := fmt.Sprintf("{metadata: {name: e%d}, message: forged, involvedObject: {%s}}", i, tt.about)
		w.Kube(u.token).Do("POST", "/api/v1/namespaces/"+tt.namespace+"/events", event).Want(tt.code)
	}
	for ref, uid := range map[*skeinv1.ObjectRef]string{{Kind: "configmap", Namespace: "bank", Name: "vault"}: vault, {Kind: "namespace", Name: "bank"}: bank} {
		w.Put(&corev1.Event{
			ObjectMeta: metav1.ObjectMeta{Name: "e", Namespace: cmp.Or(ref.GetNamespace(), "default"), UID: "e"}, Message: "genuine",
			InvolvedObject: corev1.ObjectReference{Namespace: ref.GetNamespace(), UID: types.UID(uid)},
		})
		got, err := w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: ref})
		if text := fmt.Sprint(got); err != nil || strings.Contains(text, "forged") || !strings.Contains(text, "genuine") {
			t.Errorf("Describe(%v) = %s, %v; want only the genuine Event", ref, text, err)
		}
	}
}
