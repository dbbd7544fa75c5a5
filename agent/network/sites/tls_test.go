package sites_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/internal/network/route"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// tlsSecret returns a Secret with a certificate for *.x.test that is valid for 90 days.
func (c *cluster) tlsSecret(ns, name string, age time.Duration) string {
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	start := c.now.Add(-age)
	template := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"*.x.test"}, NotBefore: start, NotAfter: start.AddDate(0, 0, 90)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		c.t.Fatal(err)
	}
	keyDER, _ := x509.MarshalPKCS8PrivateKey(key)
	return fmt.Sprintf("{apiVersion: v1, kind: Secret, metadata: {namespace: %s, name: %s}, stringData: {tls.crt: %q, tls.key: %q}}", ns, name,
		pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}))
}

func TestCertificateChoice(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(c.tlsSecret("a", "good", time.Hour), c.tlsSecret("a", "old", 85*24*time.Hour), c.tlsSecret("b", "theirs", time.Hour),
		"{apiVersion: v1, kind: Secret, metadata: {namespace: a, name: empty}}")
	const certManager = "@cert-manager.io/cluster-issuer: prod"
	for name, tt := range map[string]struct {
		parts   []string
		secret  string
		issuer  ingress.Issuer
		warning string
	}{
		"plain":           {},
		"annotation":      {parts: []string{"@skein.dev/tls: local"}, issuer: ingress.IssuerLocal},
		"no-secret-name":  {parts: []string{"+tls: [{hosts: ['*.x.test']}]"}, issuer: ingress.IssuerAuto},
		"disabled":        {parts: []string{"+tls: [{hosts: ['*.x.test']}]", "@skein.dev/tls: 'off'", certManager}},
		"secret":          {parts: []string{"+tls: [{secretName: good}]", certManager}, secret: "a/good"},
		"to-be-issued":    {parts: []string{"+tls: [{secretName: absent}]", certManager}, issuer: ingress.IssuerAuto},
		"about-to-expire": {parts: []string{"+tls: [{secretName: old}]", certManager}, issuer: ingress.IssuerAuto, warning: "expires soon"},
		"elsewhere":       {parts: []string{"+tls: [{secretName: theirs}]"}, secret: "a/theirs", warning: "does not exist in namespace a; create it"},
		"no-key":          {parts: []string{"+tls: [{secretName: empty}]"}, secret: "a/empty", warning: "secret empty has a problem: tls."},
		"other-host":      {parts: []string{"+tls: [{hosts: [z.test], secretName: good}]"}, warning: "z.test is ignored"},
	} {
		host := name + ".x.test"
		warnings := c.apply(ing("a/"+name, append(tt.parts, host+"/")...))
		spec := c.site(host)
		if spec.Secret != tt.secret || spec.Issuer != tt.issuer || !strings.Contains(warnings, tt.warning) || tt.warning == "" && warnings != "" {
			t.Errorf("%s: got secret %q, issuer %q and warnings %q; want %q, %q and %q", name, spec.Secret, spec.Issuer, warnings, tt.secret, tt.issuer, tt.warning)
		}
		if rule := spec.Rules[0]; rule.Problem != "" || rule.Options.RedirectToHTTPS != (tt.secret != "" || tt.issuer != "") {
			t.Errorf("%s: got rule %+v, want a usable rule that redirects to HTTPS only with a certificate", name, rule)
		}
	}
}

func TestBrokenSecretDoesNotReplaceCertificate(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("a/typo", "w.x.test/a", "+tls: [{secretName: typo}]"))
	c.apply(c.tlsSecret("a", "good", time.Hour), ing("a/good", "w.x.test/b", "+tls: [{secretName: good}]"))
	if got := c.site("w.x.test").Secret; got != "a/good" {
		t.Errorf("Site uses secret %q, want a/good", got)
	}
}

func TestTLSHostWithoutOwnRule(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("a/any", "/", "+tls: [{hosts: [w.x.test]}]"))
	c.wantRules("w.x.test", "a/any:/")
	if named, other := c.site("w.x.test"), c.site(""); named.Issuer == "" || other.Issuer != "" || other.Rules[0].Options.RedirectToHTTPS {
		t.Errorf("got Sites %+v and %+v, want TLS only for the named host", named, other)
	}
}

func TestCertificateForAnotherName(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	warnings := c.apply(c.tlsSecret("a", "good", time.Hour), ing("a/i", "*.x.test/", "w.x.test/", "y.test/", "+tls: [{secretName: good}]"))
	if strings.Count(warnings, "\n") != 1 || !strings.Contains(warnings, "does not cover y.test: it is only valid for *.x.test") {
		t.Errorf("warnings = %q, want only one, about y.test", warnings)
	}
}

func TestPasswordRulesRedirectOnEveryHostWithTLS(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply("{apiVersion: v1, kind: Secret, metadata: {name: users, namespace: a}, stringData: {auth: 'a:{PLAIN}b'}}",
		ing("a/site", "x.test/", "@server-alias: alias.test", "+tls: [{hosts: [alias.test], secretName: absent}]"),
		ing("a/admin", "x.test/admin", "own.test/admin", "/admin", "@auth-type: basic", "@auth-secret: users",
			"+tls: [{hosts: [own.test], secretName: absent}]"),
		ing("a/any", "/", "+tls: [{secretName: absent}]"))
	for host, want := range map[string]bool{"own.test": true, "alias.test": true, "": true, "x.test": false} {
		rules := c.site(host).Rules
		if rule := rules[route.NewMatcher(rules).Match("/admin")]; rule.Options.BasicAuth == nil || rule.Options.RequiresHTTPS() != want {
			t.Errorf("host %q: got rule %+v, want a password and a redirect: %t", host, rule, want)
		}
	}
}

func TestChangingTheCAWarns(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	cert := &ingress.TLSCertificate{Spec: ingress.TLSCertificateSpec{Host: "x.example.com", Issuer: ingress.IssuerACME, Directory: ingress.LetsEncrypt}}
	cert.Name = cert.Spec.Host
	cert.UID = "u"
	cert.Status.Secret = "ns/name"
	cert.Status.Directory = ingress.LetsEncrypt
	cert.Status.NotAfter.Time = c.now.Add(time.Hour)
	op, err := object.Put(cert, 0)
	if err == nil {
		_, err = c.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{op}})
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ acme, want string }{
		{"email: a@example.com", ""},
		{"directory: local", "replaces 1 valid certificate"},
		{"directory: 'https://ca.test/dir'", "replaces 1 valid certificate"},
		{"directory: 'https://acme-staging-v02.api.letsencrypt.org/directory'", "keeps 1 valid certificate"},
		{"directory: ''", ""},
	} {
		got := c.apply("{apiVersion: skein.dev/v1, kind: Router, metadata: {name: default}, spec: {acme: {" + tt.acme + "}}}")
		if !strings.Contains(got, tt.want) || tt.want == "" && got != "" {
			t.Errorf("%s: got warnings %q, want %q", tt.acme, got, tt.want)
		}
	}
}
