package diagnose

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/agent/network/zones"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/network/route"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// expiryWarning is how long before a user-provided certificate expires that a warning is reported.
const expiryWarning = 14 * 24 * time.Hour

// checkCertificate checks the certificate of a target, and records which certificate the routers
// present.
func (c *siteChecker) checkCertificate(t *siteTarget) error {
	fallback, version := c.certificate(route.AnyHost)
	t.version = max(t.version, version)
	var leaf *x509.Certificate
	var err error
	first := len(t.Checks)
	switch {
	case t.site.Secret != "":
		leaf, err = c.checkOwnCertificate(t)
	case t.site.Issuer != "":
		leaf, _, err = c.readCertificate(c.checkIssuedCertificate(t), nil)
	case t.tls:
		check := t.add("certificate", checkWarning, "%s has no certificate, so browsers reject the router's default certificate", t.Host)
		if t.site.Host != route.AnyHost {
			check.Result = checkProblem
			check.Hint = fmt.Sprintf(`use http://, or request a certificate with "skein -n %s annotate ingress/%s %s=auto --overwrite"`,
				t.site.Owner, ownerIngress(t.site), ingress.AnnotationTLS)
			if !slices.ContainsFunc(t.site.Rules, func(r route.Rule) bool { return r.Kind == route.KindIngress }) {
				check.Hint = "use http://, or add an HTTPS listener for this host to the Gateway"
			}
		}
	}
	redirects := slices.ContainsFunc(t.site.Rules, func(r route.Rule) bool { return r.Options.RequiresHTTPS() })
	for _, check := range t.Checks[first:] {
		if !t.tls && !redirects { // the request does not need the certificate
			check.Result = min(check.Result, checkWarning)
		}
	}
	if t.LocalCa && leaf != nil && (fallback == nil || fallback.Status.Secret == "") {
		t.add("certificate", checkPending, "the local CA is not published yet")
	}
	if leaf == nil && err == nil && fallback != nil {
		leaf, _, err = c.readCertificate(fallback.Status.Secret, nil)
	}
	if leaf != nil {
		sum := sha256.Sum256(leaf.Raw)
		t.CertificateSha256 = sum[:]
	}
	return err
}

// ownerIngress returns the name of an Ingress in the namespace that owns a Site.
func ownerIngress(site *ingress.SiteSpec) string {
	if i := slices.IndexFunc(site.Rules, func(r route.Rule) bool { return r.Kind == route.KindIngress && r.Namespace == site.Owner }); i >= 0 {
		return site.Rules[i].Ingress
	}
	return "NAME"
}

func (c *siteChecker) certificate(host string) (*ingress.TLSCertificate, uint64) {
	return getObject[ingress.TLSCertificate](c.Diagnoser, state.Key{Kind: object.KindTLSCertificate, Name: ingress.SiteName(host)})
}

// readCertificate checks the TLS Secret "namespace/name". It returns neither a certificate nor
// problems if the Secret does not exist.
func (c *siteChecker) readCertificate(secret string, hosts []string) (*x509.Certificate, []ingress.TLSProblem, error) {
	namespace, name, _ := strings.Cut(secret, "/")
	row, ok := c.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindSecret, Namespace: namespace, Name: name})
	if !ok || c.Cfg.Sealer == nil {
		return nil, nil, nil
	}
	opened, err := object.OpenSecret(row, c.Cfg.Sealer)
	if err != nil {
		return nil, nil, err
	}
	leaf, problems := ingress.CheckTLSSecret(opened.Data, hosts, c.Cfg.Now())
	return leaf, problems, nil
}

func (c *siteChecker) checkOwnCertificate(t *siteTarget) (*x509.Certificate, error) {
	var hosts []string
	if t.Host != route.AnyHost {
		hosts = []string{t.Host}
	}
	leaf, problems, err := c.readCertificate(t.site.Secret, hosts)
	if err != nil {
		return nil, err
	}
	namespace, name, _ := strings.Cut(t.site.Secret, "/")
	create := fmt.Sprintf("skein -n %s create secret tls %s --cert FILE --key FILE", namespace, name)
	replace := fmt.Sprintf(`replace it with "%s --dry-run -o yaml | skein apply -f -"`, create)
	for _, p := range problems {
		result := checkProblem
		if p.Reason == ingress.TLSMissingIntermediate { // some browsers fetch the intermediate, and a private CA may not have one
			result = checkWarning
		}
		t.add("certificate", result, "secret %s has a problem: %s", t.site.Secret, p.Message).Hint = replace
	}
	switch {
	case len(problems) > 0:
	case leaf == nil:
		t.add("certificate", checkProblem, "secret %s does not exist", t.site.Secret).Hint = `create it with "` + create + `"`
	default:
		check := t.add("certificate", checkOK, "the certificate in secret %s expires on %s", t.site.Secret, leaf.NotAfter.UTC().Format(time.DateOnly))
		if leaf.NotAfter.Sub(c.Cfg.Now()) < expiryWarning {
			check.Result = checkWarning
			check.Hint = replace
		}
	}
	if nodes := c.routers.withPreviousCertificate(t.site.Host); len(nodes) > 0 && leaf == nil {
		check := t.Checks[len(t.Checks)-1]
		check.Details = append(check.Details, "The previous certificate is still in use on "+listNames(nodes)+".")
	}
	return leaf, nil
}

// checkIssuedCertificate checks an automatically issued certificate. It returns the certificate's
// Secret, or "" if there is none.
func (c *siteChecker) checkIssuedCertificate(t *siteTarget) (secret string) {
	cert, version := c.certificate(t.site.Host)
	if cert == nil || cert.Spec.Unused {
		t.add("certificate", checkPending, "the certificate has not been requested yet")
		return ""
	}
	now := c.Cfg.Now()
	s := &cert.Status
	t.version = max(t.version, version)
	t.Acme = cert.Spec.Issuer == ingress.IssuerACME
	t.LocalCa = cert.Spec.Issuer == ingress.IssuerLocal
	zone, allowed := zones.For(c.Cfg.Consensus.Store(), t.site.Host, t.site.Owner)
	t.DnsChallenge = t.Acme && (allowed || len(s.Records) > 0 || s.ChallengeType == "dns-01")
	// A certificate from the previous CA is served until the new CA has issued one.
	current := cert.Valid(now) && s.Directory == cert.Spec.Directory || cert.KeptFromStaging(now)
	var check *skeinv1.SiteCheck
	switch failure := cmp.Or(s.Postponed, s.Error); {
	case current && failure != "":
		check = t.add("certificate", checkWarning, "the certificate is valid, but was not renewed: %s", failure)
	case current:
		check = t.add("certificate", checkOK, "the certificate from %s is valid until %s",
			cmp.Or(s.Directory, "the local CA"), s.NotAfter.UTC().Format(time.DateOnly))
		if len(cert.Health(now).Problems) == 0 {
			return s.Secret
		}
		check.Result = checkWarning
	case s.Secret != "" && !cert.Valid(now) && !s.Ordering:
		check = t.add("certificate", checkProblem, "the certificate expired on %s", s.NotAfter.UTC().Format(time.DateOnly))
	case failure != "" && (!s.Ordering || c.thorough):
		check = t.add("certificate", checkProblem, "no certificate was issued: %s", failure)
		if zone == nil && !t.DnsChallenge && strings.HasPrefix(t.site.Host, "*.") {
			check.Hint = "skein dns add ZONE --provider PROVIDER --token-file FILE"
		}
	case s.Waiting != "":
		check = t.add("certificate", checkPending, "the certificate order is waiting for %s", s.Waiting)
	default:
		check = t.add("certificate", checkPending, "the certificate is being ordered")
	}
	for _, line := range cert.Describe(now)[1:] {
		repeats := func(text string) bool {
			return text != "" && strings.Contains(check.Summary, text) && strings.Contains(line, strings.TrimSuffix(text, "."))
		}
		if !repeats(s.Error) && !repeats(s.Waiting) {
			check.Details = append(check.Details, line)
		}
	}
	return s.Secret
}
