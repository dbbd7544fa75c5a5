package backend

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestRedactHidesOtherNamespaces(t *testing.T) {
	t.Parallel()
	objects := []object.Object{&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "payroll", Namespace: "job", UID: "p"}}}
	for _, name := range []string{"shop", "bank", "job", "secrets"} {
		objects = append(objects, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, UID: "n"}})
	}
	txn := &logv1.Txn{}
	for _, obj := range objects {
		op, err := object.Put(obj, 0)
		if err != nil {
			t.Fatal(err)
		}
		txn.Ops = append(txn.Ops, op)
	}
	r := redactor{store: state.New(), own: []string{"shop"}}
	if err := r.store.Apply(1, txn); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		"used by service bank/vault.eu, and":            "used by service (hidden), and",
		"bank/a,bank/b":                                 "(hidden),(hidden)",
		`"first\nbank/vault"`:                           `"first\n(hidden)"`,
		"pod/bank/vault-0 on n1":                        "pod/(hidden) on n1",
		"(bank/deployment/vault)":                       "((hidden))",
		"secrets/vault":                                 "(hidden)",
		"preempted by Pod job/payroll":                  "preempted by Pod (hidden)",
		"the deleted claim gone/data":                   "the deleted claim (hidden)",
		"belongs to gone/data":                          "belongs to (hidden)",
		"namespace bank claimed it":                     "namespace (hidden) claimed it",
		"for host *.bank.test of namespace bank":        "for host (hidden) of namespace (hidden)",
		`secret \"key\" in namespace \"bank\"`:          `secret \"(hidden)\" in namespace \"(hidden)\"`,
		"does not exist in namespace bank":              "does not exist in namespace (hidden)",
		`run "skein volume failover data -n bank" or`:   `run "(hidden)" or`,
		`run "skein -n bank edit ingress/vault"`:        `run "(hidden)"`,
		`run "skein volume failover data -n shop"`:      "",
		"claim shop/data, job/report and image lib/app": "",
		`secret "key" in namespace shop`:                "",
	} {
		if want == "" {
			want = text
		}
		if got := r.redact(text); got != want {
			t.Errorf("redact(%q) = %q, want %q", text, got, want)
		}
	}
}
