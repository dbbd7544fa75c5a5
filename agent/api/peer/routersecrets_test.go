package peer_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func applySecret(w *apitest.World, name, value string) {
	w.T.Helper()
	w.MustApply(fmt.Sprintf("{apiVersion: v1, kind: Secret, metadata: {name: %s}, stringData: {tls.crt: c, tls.key: k, auth: %s, other: o}}", name, value))
}

func siteWith(secret string, auth ...route.BasicAuth) *ingress.Site {
	s := &ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: "a.test", UID: "site"}, Spec: ingress.SiteSpec{Host: "a.test", Secret: secret}}
	for i := range auth {
		s.Spec.Rules = append(s.Spec.Rules, route.Rule{Options: route.Options{BasicAuth: &auth[i]}})
	}
	return s
}

// streamRouterSecrets starts a stream. The returned function waits for the next update and returns
// a summary of it, and the number of messages that it took.
func streamRouterSecrets(w *apitest.World) (next func() (summary string, parts int)) {
	messages := make(chan *skeinv1.RouterSecretsResponse, 100)
	ctx, cancel := context.WithCancel(w.T.Context())
	go func() {
		defer close(messages)
		w.Server.SendRouterSecrets(ctx, func(msg *skeinv1.RouterSecretsResponse) error {
			messages <- msg
			return nil
		})
	}()
	w.T.Cleanup(cancel)
	return func() (string, int) {
		var out []string
		parts := 0
		for msg := range messages {
			for _, s := range msg.GetPuts() {
				out = append(out, fmt.Sprint("+", s.GetName(), slices.Sorted(maps.Keys(s.GetData()))))
			}
			for _, name := range msg.GetDeletes() {
				out = append(out, "-"+name)
			}

			parts++
			if !msg.GetMore() {
				if want := w.Consensus.Store().Index(); msg.GetIndex() != want {
					w.T.Errorf("update has index %d, want %d", msg.GetIndex(), want)
				}
				break
			}
		}
		return strings.Join(out, " "), parts
	}
}

func TestRouterReceivesOnlyReferencedSecrets(t *testing.T) {
	w := apitest.New(t)
	for _, name := range []string{"cert", "file", "map", "unused"} {
		applySecret(w, name, "v1")
	}
	next := streamRouterSecrets(w)
	expect := func(desc, want string) {
		t.Helper()
		if got, _ := next(); got != want {
			t.Fatalf("%s: got %q, want %q", desc, got, want)
		}
	}
	expect("no Sites", "")
	file := route.BasicAuth{Secret: "default/file"}
	w.Put(siteWith("default/cert", file, route.BasicAuth{Secret: "default/map", Map: true}, route.BasicAuth{Secret: "default/late"}))
	expect("new Site", "+default/cert[tls.crt tls.key] +default/file[auth] +default/map[auth other tls.crt tls.key]")
	applySecret(w, "unused", "v2")
	applySecret(w, "file", "v2")
	expect("changed Secret", "+default/file[auth]")
	applySecret(w, "late", "v1")
	expect("created Secret", "+default/late[auth]")
	w.Put(siteWith("default/file", file))
	expect("changed references", "+default/file[auth tls.crt tls.key] -default/cert -default/late -default/map")

	op := object.Delete(state.Key{Kind: object.KindSecret, Namespace: "default", Name: "file"}, object.AnyVersion)
	if _, err := w.Consensus.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}}); err != nil {
		t.Fatal(err)
	}
	expect("deleted Secret", "-default/file")

	cert := &ingress.TLSCertificate{ObjectMeta: metav1.ObjectMeta{Name: "a.test", UID: "cert"}}
	cert.Status.Secret = "default/unused"
	w.Put(cert)
	expect("TLSCertificate that names a user's Secret", "")
}

func TestLargeRouterSecretsAreSplit(t *testing.T) {
	w := apitest.New(t)
	for _, name := range []string{"a", "b"} {
		applySecret(w, name, strings.Repeat("x", 300<<10))
	}
	w.Put(siteWith("", route.BasicAuth{Secret: "default/a"}, route.BasicAuth{Secret: "default/b"}))
	if got, parts := streamRouterSecrets(w)(); got != "+default/a[auth] +default/b[auth]" || parts < 2 {
		t.Errorf("got %q in %d parts, want both Secrets in separate parts", got, parts)
	}
}

func TestNodeClearsRouterCondition(t *testing.T) {
	w := apitest.New(t)
	for _, conditions := range [][]corev1.NodeCondition{{{Type: core.NodeRouterReady, Status: corev1.ConditionTrue}}, nil} {
		status, _ := json.Marshal(corev1.NodeStatus{Conditions: conditions})
		if err := w.Server.ApplyReport(t.Context(), "n1", &skeinv1.ReportRequest{NodeStatus: status}); err != nil {
			t.Fatal(err)
		}
		row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindNode, Name: "n1"})
		node, err := object.Decode[corev1.Node](row)
		if err != nil {
			t.Fatal(err)
		}
		if got := core.NodeCondition(node, core.NodeRouterReady); (got.Status == corev1.ConditionTrue) != (conditions != nil) {
			t.Errorf("after reporting %v, the condition is %v; want it set only while it is reported", conditions, got)
		}
	}
}
