package gateway

import (
	"cmp"
	"crypto/x509"
	"slices"

	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

// A certificate describes a TLS Secret.
type certificate struct {
	secret  string            // namespace/name
	leaf    *x509.Certificate // nil if the Secret is unusable or was not checked
	problem string            // why the Secret is unusable
}

func (c *certificate) covers(host string) bool {
	return c.leaf == nil || slices.Contains(c.leaf.DNSNames, host) || c.leaf.VerifyHostname(host) == nil
}

// loadCertificates sets the certificates and the issuer of an HTTPS listener. As for an Ingress, an
// automatic certificate stands in for a Secret that is missing, unusable or about to expire.
func (m *Model) loadCertificates(g *Gateway, l *listener) {
	config := cmp.Or(l.TLS, &gatewayv1.ListenerTLSConfig{})
	annotations := g.Object.Annotations
	for key, value := range config.Options {
		if key == ingress.AnnotationTLS {
			annotations = map[string]string{ingress.AnnotationTLS: string(value)}
		}
	}
	l.issuer = ingress.IssuerOf(annotations)
	if len(config.CertificateRefs) == 0 && l.issuer == "" {
		l.issuer = ingress.IssuerAuto
		if annotations[ingress.AnnotationTLS] == ingress.TLSOff {
			l.issuer = ""
			l.unresolved = newIssue(gatewayv1.ListenerReasonInvalidCertificateRef,
				"tls.certificateRefs is empty, and automatic certificates are turned off")
		}
	}
	for _, ref := range config.CertificateRefs {
		key := state.Key{Kind: text(ref.Kind, object.KindSecret), Namespace: text(ref.Namespace, g.Object.Namespace), Name: string(ref.Name)}
		if text(ref.Group, "") != "" || key.Kind != object.KindSecret {
			l.unresolved = cmp.Or(l.unresolved, newIssue(gatewayv1.ListenerReasonInvalidCertificateRef, "the certificate %s is not a Secret", key.Name))
			continue
		}
		if denied := m.checkGrant(kindGateway, g.Object.Namespace, key); denied != nil {
			l.unresolved = cmp.Or(l.unresolved, denied)
			continue
		}
		switch c := m.certificate(key); {
		case l.issuer != "" && (c.problem != "" || ingress.ExpiresSoon(c.leaf, m.now)):
		case c.problem != "":
			l.unresolved = cmp.Or(l.unresolved, newIssue(gatewayv1.ListenerReasonInvalidCertificateRef,
				"secret %s %s; correct it, or request a certificate with the annotation %s: auto", c.secret, c.problem, ingress.AnnotationTLS))
		default:
			l.certificates = append(l.certificates, c)
			if c.leaf != nil && m.now.After(c.leaf.NotAfter) {
				g.issues = append(g.issues, *newIssue("CertificateExpired", "listener %s: the certificate in secret %s has expired", l.Name, c.secret))
			}
		}
	}
}

func (m *Model) certificate(key state.Key) *certificate {
	c := &certificate{secret: key.Namespace + "/" + key.Name}
	row := m.get(key)
	switch {
	case row == nil:
		c.problem = "does not exist"
		return c
	case ingress.IsKeySecret(key.Namespace, key.Name):
		c.problem = "belongs to the router"
		return c
	case m.sealer == nil:
		return c
	}
	secret, err := object.OpenSecret(row, m.sealer)
	if err != nil {
		c.problem = "cannot be read: " + err.Error()
		return c
	}
	return derive(m, row, func() *certificate { // validating a large key is slow
		var problems []ingress.TLSProblem
		c.leaf, problems = ingress.CheckTLSSecret(secret.Data, nil, m.now)
		for _, p := range problems {
			if p.Fatal {
				c.problem = "is unusable: " + p.Message
			}
		}
		return c
	})
}

// certificateFor returns the Secret or the issuer of the certificate for one of the listener's
// hosts.
func (l *listener) certificateFor(host string) (secret string, issuer ingress.Issuer) {
	if i := slices.IndexFunc(l.certificates, func(c *certificate) bool { return c.covers(host) }); i >= 0 {
		return l.certificates[i].secret, ""
	}
	// Public CAs issue wildcard certificates only through a DNS zone, which the cluster may not
	// have, so one is requested only if a route needs it.
	if l.issuer != "" && host != "" && (host[0] != '*' || len(l.attached[host]) > 0) {
		return "", l.issuer
	}
	if len(l.certificates) > 0 {
		return l.certificates[0].secret, ""
	}
	return "", ""
}
