package connect_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

func TestDiagnoseRoutes(t *testing.T) {
	w := newSiteWorld(t)
	w.Put(w.slice)
	const head = "{apiVersion: gateway.networking.k8s.io/v1, "
	w.MustApply(head + `kind: Gateway, metadata: {name: edge}, spec: {gatewayClassName: skein, listeners: [
		{name: http, port: 80, protocol: HTTP, hostname: "*.x.test"}, {name: alt, port: 8080, protocol: HTTP}]}}`)
	w.MustApply(head + `kind: HTTPRoute, metadata: {name: web}, spec: {parentRefs: [{name: edge}], rules: [
		{matches: [{path: {value: /app}}], backendRefs: [{name: web, port: 80, weight: 3}, {name: missing, port: 80}]},
		{matches: [{path: {value: /post}, method: POST}], backendRefs: [{name: web, port: 80}]},
		{matches: [{path: {value: /old}}], filters: [{type: RequestRedirect, requestRedirect: {scheme: https, statusCode: 301}}]}]}}`)
	w.MustApply(head + `kind: HTTPRoute, metadata: {name: orphan}, spec: {parentRefs: [{name: typo}], hostnames: [orphan.test]}}`)

	// Record the Gateway's claims, as the leader's controller would.
	resolver := sites.New(w.Consensus.Store(), nil, time.Now())
	edge := resolver.Gateways().Gateways[0]
	claims, _ := resolver.GatewayClaims(edge)
	obj, err := object.DecodeAny(edge.Row)
	if err != nil {
		t.Fatal(err)
	}
	kind.SetJSONAnnotation(obj, ingress.AnnotationClaims, claims)
	w.Put(obj)

	want := func(what, got string, err error, texts ...string) {
		t.Helper()
		for _, text := range texts {
			if err != nil || !strings.Contains(strings.Join(strings.Fields(got), " "), text) {
				t.Errorf("%s: got %q, %v; want %q", what, got, err, text)
			}
		}
	}
	client := skeinv1connect.NewExplainServiceClient(w.Dial(w.Server.SocketHandler(), ""))
	for url, texts := range map[string][]string{
		"http://a.b.x.test/app":    {"httproute default/web serves *.x.test", "service web (75%)", "PROBLEM 25% of the requests", "web has 1 ready endpoint"},
		"http://a.x.test/post":     {"PROBLEM no rule for *.x.test matches /post", "method POST"},
		"https://a.x.test/app":     {"PROBLEM no rule", "HTTP only", "add an HTTPS listener"},
		"http://a.x.test/old":      {"redirect (status 301)"},
		"http://a.x.test:8080/app": {"WARNING gateway default/edge serves a.x.test on an address or port of its own"},
		"http://orphan.test":       {"PROBLEM httproute default/orphan: gateway typo does not exist"},
	} {
		resp, err := client.CheckSites(t.Context(), &skeinv1.CheckSitesRequest{Url: url})
		var got strings.Builder
		for _, site := range resp.GetSites() {
			for _, c := range site.GetChecks() {
				fmt.Fprintln(&got, c.GetResult(), c.GetSummary(), c.GetDetails(), c.GetHint())
			}
		}
		want(url, got.String(), err, texts...)
	}

	text, err := w.Explain("httproute", "orphan")
	want("explain", text, err, "httproute/orphan is not served", "gateway typo does not exist")
	description, err := w.Root.Describe(t.Context(), &skeinv1.DescribeRequest{Object: &skeinv1.ObjectRef{Kind: "httproute", Name: "orphan"}})
	want("describe", description.String(), err, "gateway typo does not exist")
	w.router.Stats = []byte(`{"routes":[{"host":"shop.test","path":"/app","namespace":"default","ingress":"web","kind":"HTTPRoute",` +
		`"service":"web","recentRequests":5,"recentFailures":5}]}`)
	overview, err := w.Root.Status(t.Context(), &skeinv1.StatusRequest{})
	want("status", overview.String(), err, "httproute default/orphan: gateway typo does not exist", "httproute default/web: ")
	if strings.Contains(overview.String(), "ingress default/web: most recent") {
		t.Error("the failed requests of a route are reported for the Ingress of the same name")
	}
}
