package metrics

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/ingress"
)

func (plainSealer) Unseal(sealed []byte, _ string) ([]byte, error) { return sealed[29:], nil }

func issuedCertificate(host string) *ingress.TLSCertificate {
	return &ingress.TLSCertificate{
		ObjectMeta: metav1.ObjectMeta{Name: host, UID: "uid"},
		Spec:       ingress.TLSCertificateSpec{Host: host, Issuer: ingress.IssuerACME},
		Status:     ingress.TLSCertificateStatus{Secret: "skein-system/key", NotBefore: metav1.Unix(100, 0), NotAfter: metav1.Unix(900, 0)},
	}
}

func TestCertificateMetrics(t *testing.T) {
	s, a := newServer(t)
	unused, failed := issuedCertificate("unused.example.com"), issuedCertificate("failed.example.com")
	unused.Spec.Unused = true
	failed.Status = ingress.TLSCertificateStatus{Error: "refused", Failures: 3}
	a.put(issuedCertificate("shop.example.com"), unused, failed)
	public, private, _ := ed25519.GenerateKey(nil)
	cert, _ := x509.CreateCertificate(rand.Reader, &x509.Certificate{NotAfter: time.Unix(700, 0)}, &x509.Certificate{}, public, private)
	key, _ := x509.MarshalPKCS8PrivateKey(private)
	s.cfg.Sealer = plainSealer{}
	a.put(&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "own", UID: "uid"}, Data: map[string][]byte{
		"tls.crt": pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: cert}),
		"tls.key": pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}),
	}}, &ingress.Site{ObjectMeta: metav1.ObjectMeta{Name: "own.test", UID: "uid"}, Spec: ingress.SiteSpec{Host: "own.test", Secret: "default/own"}})
	out := scrape(t, s.Cluster())
	for text, want := range map[string]bool{
		`skein_certificate_expiry_timestamp_seconds{host="shop.example.com",issuer="acme"} 900`: true,
		`skein_certificate_failures{host="failed.example.com",issuer="acme"} 3`:                 true,
		`skein_certificate_expiry_timestamp_seconds{host="failed.example.com"`:                  false,
		`skein_certificate_expiry_timestamp_seconds{host="own.test",issuer="secret"} 700`:       true,
		"unused.example.com": false,
	} {
		if strings.Contains(out, text) != want {
			t.Errorf("metrics contain %s = %t, want the opposite", text, !want)
		}
	}
}
