package ingress

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"slices"
	"testing"
	"time"
)

var certificateEpoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

type keyPair struct {
	cert     *x509.Certificate
	signer   *ecdsa.PrivateKey
	crt, key string
}

// newKeyPair returns a certificate that is valid for a day. It is self-signed if parent is nil.
func newKeyPair(t testing.TB, subject string, parent *keyPair, names ...string) *keyPair {
	t.Helper()
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	p := &keyPair{signer: key, cert: &x509.Certificate{
		Subject: pkix.Name{CommonName: subject}, DNSNames: names,
		NotBefore: certificateEpoch, NotAfter: certificateEpoch.Add(24 * time.Hour),
	}}
	if parent == nil {
		parent = p
	}
	der, err := x509.CreateCertificate(rand.Reader, p.cert, parent.cert, key.Public(), parent.signer)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, _ := x509.MarshalPKCS8PrivateKey(key)
	p.crt = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	p.key = string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}))
	return p
}

func TestCheckTLSSecret(t *testing.T) {
	t.Parallel()
	root := newKeyPair(t, "root", nil)
	middle := newKeyPair(t, "intermediate", root)
	leaf := newKeyPair(t, "leaf", middle, "Shop.example.com", "*.apps.example.com")
	direct, self := newKeyPair(t, "direct", root), newKeyPair(t, "self", nil)
	chain := leaf.crt + middle.crt
	for _, tt := range []struct {
		name, crt, key, ca string
		hosts              []string
		age                time.Duration
		want               TLSReason
	}{
		{name: "valid", crt: chain, key: leaf.key, hosts: []string{"shop.example.com", "a.apps.example.com", "*.apps.example.com"}},
		{name: "one file", crt: leaf.key + chain, key: chain + leaf.key},
		{name: "self-signed", crt: self.crt, key: self.key},
		{name: "issued by a root", crt: direct.crt, key: direct.key, ca: root.crt},
		{name: "no key", crt: chain, want: TLSMissingField},
		{name: "no certificate", key: leaf.key, want: TLSMissingField},
		{name: "placeholder", crt: "x", key: "x", want: TLSInvalidCertificate},
		{name: "certificate as key", crt: chain, key: chain, want: TLSInvalidKey},
		{name: "other key", crt: chain, key: self.key, want: TLSKeyMismatch},
		{name: "reversed chain", crt: middle.crt + leaf.crt, key: leaf.key, want: TLSKeyMismatch},
		{name: "expired", crt: chain, key: leaf.key, age: 25 * time.Hour, want: TLSExpired},
		{name: "early", crt: chain, key: leaf.key, age: -time.Hour, want: TLSNotYetValid},
		{name: "other name", crt: chain, key: leaf.key, hosts: []string{"example.com"}, want: TLSNameNotCovered},
		{name: "two labels", crt: chain, key: leaf.key, hosts: []string{"a.b.apps.example.com"}, want: TLSNameNotCovered},
		{name: "wildcard host", crt: chain, key: leaf.key, hosts: []string{"*.example.com"}, want: TLSNameNotCovered},
		{name: "no intermediate", crt: leaf.crt, key: leaf.key, ca: root.crt, want: TLSMissingIntermediate},
		{name: "intermediate in ca.crt", crt: leaf.crt, key: leaf.key, ca: middle.crt, want: TLSMissingIntermediate},
	} {
		data := map[string][]byte{"tls.crt": []byte(tt.crt), "tls.key": []byte(tt.key), "ca.crt": []byte(tt.ca)}
		cert, problems := CheckTLSSecret(data, tt.hosts, certificateEpoch.Add(tt.age))
		var got TLSProblem
		if len(problems) > 0 {
			got = problems[0]
		}
		if len(problems) > 1 || got.Reason != tt.want || got.Fatal != (cert == nil) {
			t.Errorf("%s: got problems %+v and a certificate: %t, want %q", tt.name, problems, cert != nil, tt.want)
		}
		if got := KeyMismatch(data); got != (tt.want == TLSKeyMismatch) {
			t.Errorf("%s: KeyMismatch = %t, want %t", tt.name, got, !got)
		}
	}
}

// A Secret without a fatal problem must be usable by the router, which loads it with crypto/tls.
func FuzzCheckTLSSecret(f *testing.F) {
	p := newKeyPair(f, "self", nil, "example.com")
	f.Add([]byte(p.crt), []byte(p.key))
	f.Add([]byte(p.key), []byte(p.crt))
	f.Fuzz(func(t *testing.T, crt, key []byte) {
		_, problems := CheckTLSSecret(map[string][]byte{"tls.crt": crt, "tls.key": key}, []string{"example.com"}, certificateEpoch)
		if _, err := tls.X509KeyPair(crt, key); err != nil && !slices.ContainsFunc(problems, func(p TLSProblem) bool { return p.Fatal }) {
			t.Errorf("no fatal problem, but crypto/tls fails: %v", err)
		}
	})
}
