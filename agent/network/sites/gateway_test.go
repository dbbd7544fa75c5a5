package sites_test

import (
	"encoding/json"
	"fmt"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/skein-dev/skein/agent/network/gateway"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/crd/builtin"
	"github.com/skein-dev/skein/agent/object/ingress"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// putGatewayObject stores a Gateway API object in the namespace "a".
func (c *cluster) putGatewayObject(definition, name, annotations, spec string) {
	c.t.Helper()
	obj := &object.Custom{Definition: definition}
	text := fmt.Sprintf("{apiVersion: gateway.networking.k8s.io/v1, kind: %s, metadata: {namespace: a, name: %s, uid: %[2]s, annotations: {%s}}, spec: {%s}}",
		gateway.KindName(definition), name, annotations, spec)
	if err := yaml.Unmarshal([]byte(text), obj); err != nil {
		c.t.Fatal(err)
	}
	op, err := object.Put(obj, object.AnyVersion)
	if err == nil {
		_, err = c.Commit(c.t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}})
	}
	if err != nil {
		c.t.Fatal(err)
	}
}

func TestGatewayCertificateChoice(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(c.tlsSecret("a", "own", 0))
	for _, tt := range []struct {
		annotations, host, ref, secret string
		issuer                         ingress.Issuer
	}{
		{"", "a.x.test", "own", "a/own", ""},
		{"", "a.x.test", "missing", "", ""},
		{"skein.dev/tls: local", "a.x.test", "own", "a/own", ""},
		{"skein.dev/tls: local", "a.x.test", "missing", "", ingress.IssuerLocal},
		{"skein.dev/tls: local", "other.test", "own", "", ingress.IssuerLocal},
	} {
		c.putGatewayObject(builtin.Gateways, "edge", tt.annotations, fmt.Sprintf(
			"gatewayClassName: skein, listeners: [{name: l, port: 443, protocol: HTTPS, hostname: %s, tls: {certificateRefs: [{name: %s}]}}]", tt.host, tt.ref))
		if h := c.resolver().Gateways().Gateways[0].Hosts[0]; h.Secret != tt.secret || h.Issuer != tt.issuer {
			t.Errorf("%+v: got Secret %q and issuer %q", tt, h.Secret, h.Issuer)
		}
	}
}

func TestGatewayHostLimit(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.putGatewayObject(builtin.Gateways, "edge", "", "gatewayClassName: skein, listeners: [{name: l, port: 80, protocol: HTTP}]")
	for i := range 64 {
		hosts := ""
		for j := range 16 {
			hosts += fmt.Sprintf("h%d-%d.test, ", i, j)
		}
		c.putGatewayObject(builtin.HTTPRoutes, fmt.Sprint("r", i), "", "parentRefs: [{name: edge}], hostnames: ["+hosts+"], rules: [{}]")
	}
	r := c.resolver()
	claims, _ := r.GatewayClaims(r.Gateways().Gateways[0])
	if len(claims.Hosts) != 1000 {
		t.Fatalf("got %d claims, want 1000", len(claims.Hosts))
	}
	text, err := json.Marshal(claims)
	if err != nil {
		t.Fatal(err)
	}
	c.putGatewayObject(builtin.Gateways, "edge", fmt.Sprintf("%s: %q", ingress.AnnotationClaims, text),
		"gatewayClassName: skein, listeners: [{name: l, port: 80, protocol: HTTP}]")
	refused := 0
	for _, report := range c.resolver().GatewayReports() {
		for _, issue := range report.Issues {
			if issue.Reason == sites.ReasonTooManyHosts {
				refused++
			}
		}
	}
	if refused != 24 {
		t.Errorf("%d hosts are reported as refused, want 24", refused)
	}
}
