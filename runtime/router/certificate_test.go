package router

import (
	"bytes"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/netip"
	"testing"

	"github.com/skein-dev/skein/internal/network/route"
)

// certificateFor returns the certificate that the router serves for name, or nil if the handshake
// fails.
func (f *fixture) certificateFor(name string, protocols ...string) *x509.Certificate {
	c := tls.Client(must(f.connect(f.safe)), &tls.Config{ServerName: name, InsecureSkipVerify: true, NextProtos: protocols})
	defer c.Close()
	if c.Handshake() != nil || len(protocols) > 0 && c.ConnectionState().NegotiatedProtocol != protocols[0] {
		return nil
	}
	return c.ConnectionState().PeerCertificates[0]
}

func TestCertificates(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.setDefaultCertificate()
	want := func(name, certificate string) {
		t.Helper()
		if c := f.certificateFor(name); c == nil || c.DNSNames[0] != certificate {
			t.Errorf("%q was not served with certificate %s", name, certificate)
		}
	}
	f.apply(Update{
		Hosts:   map[string]*Host{site: {Certificate: "a"}, "*.b.test": {Certificate: "b"}, "broken.test": {Certificate: "broken"}},
		Secrets: map[string]*Secret{"a": newCertificate("a1"), "b": newCertificate("b"), "broken": {Data: map[string][]byte{"tls.crt": {1}}}},
	})
	for name, certificate := range map[string]string{
		"SITE.test": "a1", "x.b.test": "b", "broken.test": "default", "other": "default", "": "default",
	} {
		want(name, certificate)
	}

	f.apply(Update{Hosts: map[string]*Host{site: {Certificate: "next"}}, Secrets: map[string]*Secret{"a": nil, "next": newCertificate("a2")}})
	want("x.b.test", "b")
	want(site, "a2")
	f.apply(Update{Hosts: map[string]*Host{site: {}}})
	want(site, "default")
}

func TestUnusedKeyIsNotParsed(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	s := New(Config{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	err := s.Apply(&Update{Secrets: map[string]*Secret{"ns/users": {Data: map[string][]byte{"tls.key": {1}}}}})
	if err != nil || log.Len() > 0 {
		t.Errorf("Apply = %v and logged %q, want no error and no log", err, &log)
	}
}

func TestSiteIsChosenPerRequest(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.setDefaultCertificate()
	f.expose(route.Options{}, f.pod(echo("a")))
	other := newRule(route.Prefix, "/", "other", route.Options{})
	f.apply(Update{
		Hosts:    map[string]*Host{"other.test": {Rules: []route.Rule{other}}},
		Backends: map[string]*Backend{other.Backend(): {Endpoints: []netip.AddrPort{f.pod(echo("b"))}}},
	})
	client := f.newClient(true)
	for host, pod := range map[string]string{site: "a", "other.test": "b"} {
		r := newRequest("GET", "https://"+site+"/", nil)
		r.Host = host
		f.want(readReply(client.RoundTrip(r)), 200, "Pod: "+pod)
	}
	if n := f.Stats().Connections; n != 1 {
		t.Errorf("the client used %d connections, want 1", n)
	}
}

func TestChallenges(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.setDefaultCertificate()
	f.apply(Update{Challenges: map[string]*Challenge{site: {Token: "token", KeyAuthorization: "token.key"}}})
	const path = "/.well-known/acme-challenge/"
	pod := f.pod(echo("a"))
	for _, o := range []route.Options{{ForceHTTPS: true}, {BasicAuth: &route.BasicAuth{}}, {DenyFrom: prefixes("0.0.0.0/0")}, {}} {
		f.expose(o, pod)
		if r := f.get(path + "token"); r.status != 200 || r.body != "token.key" {
			t.Errorf("options %+v: got %+v, want the challenge response", o, r)
		}
	}
	f.want(f.get(path+"own"), 200, "Pod: a")
	f.want(f.get("http://other.test"+path+"token"), 404)

	digest := sha256.Sum256([]byte("token.key"))
	if c := f.certificateFor(site, "acme-tls/1"); c == nil || c.DNSNames[0] != site || !bytes.Contains(c.Raw, digest[:]) {
		t.Error("TLS-ALPN-01 was not answered")
	}
	if c := f.certificateFor(site, "h2"); c == nil || c.DNSNames[0] != "default" {
		t.Error("a browser did not get the regular certificate during the challenge")
	}
	f.apply(Update{Challenges: map[string]*Challenge{site: nil}})
	if f.certificateFor(site, "acme-tls/1") != nil {
		t.Error("a deleted challenge was answered")
	}
}
