package sites

import (
	"cmp"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
)

// A tlsChoice is the certificate that one Ingress requests for a host.
type tlsChoice struct {
	entry  *entry
	secret string // namespace/name
	issuer ingress.Issuer
	broken bool // the Secret cannot be served
}

// addCertificate selects a Site's Secret or issuer. It prefers the Ingresses of the namespace that
// owns the host, and then older Ingresses. A broken Secret is selected only if nothing else is
// requested, in which case nodes keep serving the host's previous certificate.
func (r *Resolver) addCertificate(res *resolution, spec *ingress.SiteSpec, admitted []*entry) {
	var choices []tlsChoice
	for _, e := range admitted {
		if c := r.chooseTLS(res, e, e.byName[spec.Host]); c.secret != "" || c.issuer != "" {
			choices = append(choices, c)
		}
	}
	if len(choices) == 0 {
		return
	}
	rank := func(c tlsChoice) (n int) {
		if c.broken {
			n += 2
		}
		if c.entry.key.Namespace != spec.Owner {
			n++
		}
		return n
	}
	best := slices.MinFunc(choices, func(a, b tlsChoice) int { return rank(a) - rank(b) })
	spec.Secret = best.secret
	spec.Issuer = best.issuer
	for _, c := range choices {
		if !c.broken && (c.secret != best.secret || c.issuer != best.issuer) {
			res.add(c.entry, Info, ReasonIgnored, "%s uses the certificate that ingress %s specifies", route.HostText(spec.Host), nameOf(best.entry))
		}
	}
}

func (r *Resolver) chooseTLS(res *resolution, e *entry, h ingress.Host) tlsChoice {
	c := tlsChoice{entry: e, issuer: ingress.RequestedIssuer(e.ing)}
	tls := ingress.TLSEntry(e.ing, h.Name)
	level := Problem
	if tls == nil && h.Use != ingress.Direct {
		tls = ingress.TLSEntry(e.ing, h.Target)
		level = Info
	}
	if tls != nil && tls.SecretName == "" && e.ing.Annotations[ingress.AnnotationTLS] != ingress.TLSOff {
		c.issuer = cmp.Or(c.issuer, ingress.IssuerAuto)
	}
	if h.Name == route.AnyHost { // served with the router's default certificate
		c.issuer = ""
	}
	if tls == nil || tls.SecretName == "" {
		return c
	}
	key := state.Key{Kind: object.KindSecret, Namespace: e.key.Namespace, Name: tls.SecretName}
	s := r.checkSecret(key).forHost(h.Name)
	if c.issuer != "" {
		if s.missing {
			return c
		}
		if why := s.replacementReason(r); why != "" {
			res.add(e, Info, ReasonInvalidTLSSecret, "%s gets an automatic certificate instead of secret %s: %s", h.Name, key.Name, why)
			return c
		}
	}
	c.secret = key.Namespace + "/" + key.Name
	c.issuer = ""
	c.broken = s.missing
	if s.missing {
		res.add(e, level, ReasonInvalidTLSSecret, "%s has no certificate: secret %s (spec.tls.secretName) does not exist in namespace %s; "+
			"create it in that namespace, or request a certificate with the annotation %s: auto", route.HostText(h.Name), key.Name, key.Namespace, ingress.AnnotationTLS)
	}
	for _, p := range s.problems {
		c.broken = c.broken || p.Fatal
		res.add(e, level, ReasonInvalidTLSSecret, "the certificate for %s in secret %s has a problem: %s", route.HostText(h.Name), key.Name, p.Message)
	}
	return c
}

// A checkedSecret is the state of a TLS Secret.
type checkedSecret struct {
	missing  bool
	leaf     *x509.Certificate // nil if it is unusable or was not checked
	problems []ingress.TLSProblem
}

// replacementReason returns why an automatic certificate should replace the Secret, or "". A Secret
// that was copied from a cluster with cert-manager is no longer renewed, so it is replaced before
// it expires.
func (s *checkedSecret) replacementReason(r *Resolver) string {
	if len(s.problems) > 0 {
		return s.problems[0].Message
	}
	if ingress.ExpiresSoon(s.leaf, r.now) {
		return "the certificate expires soon"
	}
	return ""
}

// forHost returns s, with an additional problem if the certificate does not cover host.
func (s *checkedSecret) forHost(host string) *checkedSecret {
	if s.leaf == nil || host == route.AnyHost || slices.Contains(s.leaf.DNSNames, host) || s.leaf.VerifyHostname(host) == nil {
		return s
	}
	names := kind.ClipTo(kind.OneLine(strings.Join(s.leaf.DNSNames, ", ")), 200)
	message := fmt.Sprintf("%s does not cover %s: it is only valid for %s", corev1.TLSCertKey, host, cmp.Or(names, "no DNS names"))
	return &checkedSecret{leaf: s.leaf, problems: append(slices.Clone(s.problems), ingress.TLSProblem{Message: message})}
}

// checkSecret checks a Secret once for all hosts, because validating a large key is slow.
func (r *Resolver) checkSecret(key state.Key) *checkedSecret {
	if s := r.checked[key]; s != nil {
		return s
	}
	s := &checkedSecret{}
	r.checked[key] = s
	secret, exists, err := r.openSecret(key)
	s.missing = !exists
	if err != nil {
		s.problems = []ingress.TLSProblem{{Message: err.Error(), Fatal: true}}
	} else if secret != nil {
		s.leaf, s.problems = ingress.CheckTLSSecret(secret.Data, nil, r.now)
	}
	return s
}
