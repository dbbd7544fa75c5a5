package store

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object/objecttest"
)

func selfSigned(t *testing.T) (cert, key string) {
	t.Helper()
	public, private, _ := ed25519.GenerateKey(nil)
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	if err != nil {
		t.Fatal(err)
	}
	keyDER, _ := x509.MarshalPKCS8PrivateKey(private)
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})),
		string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: keyDER}))
}

func TestMismatchedKeyIsRejected(t *testing.T) {
	t.Parallel()
	s := newStore()
	s.configure(func(cfg *Config) { cfg.Sealer = objecttest.Sealer{} })
	cert, key := selfSigned(t)
	_, other := selfSigned(t)
	for _, step := range []struct {
		name, cert, key, label string
		source                 Source
		ok                     bool
	}{
		{name: "create", cert: cert, key: other},
		{name: "empty placeholder", ok: true},
		{name: "text placeholder", cert: "TODO", key: "TODO", ok: true},
		{name: "matching", cert: cert, key: key, ok: true},
		{name: "update", cert: cert, key: other},
		{name: "restore", cert: cert, key: other, source: FromRestore, ok: true},
		{name: "relabel a stored mismatch", cert: cert, key: other, label: "new", ok: true},
	} {
		text := fmt.Sprintf("{apiVersion: v1, kind: Secret, type: kubernetes.io/tls, metadata: {name: shop, labels: {a: %q}}, "+
			"stringData: {tls.crt: %q, tls.key: %q}}", step.label, step.cert, step.key)
		_, err := s.Apply(t.Context(), admin.From(step.source), manifests(t, text), ApplyOptions{})
		var rejected *Error
		if step.ok && err != nil || !step.ok && (!errors.As(err, &rejected) || !strings.Contains(rejected.Message, "tls.key does not match")) {
			t.Errorf("%s: error = %v, want success: %t", step.name, err, step.ok)
		}
	}
}
