package metrics

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/ingress"
)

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
	unused.Spec.Unused, failed.Status = true, ingress.TLSCertificateStatus{Error: "refused", Failures: 3}
	a.put(issuedCertificate("shop.example.com"), unused, failed)
	out := scrape(t, s.Cluster())
	for text, want := range map[string]bool{
		`skein_certificate_expiry_timestamp_seconds{host="shop.example.com",issuer="acme"} 900`: true,
		`skein_certificate_failures{host="failed.example.com",issuer="acme"} 3`:                 true,
		`skein_certificate_expiry_timestamp_seconds{host="failed.example.com"`:                  false,
		"unused.example.com": false,
	} {
		if strings.Contains(out, text) != want {
			t.Errorf("metrics contain %s: got %t", text, !want)
		}
	}
}
