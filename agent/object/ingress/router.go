package ingress

import (
	"cmp"
	"encoding/pem"
	"net/mail"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/network/route"
)

// RouterKind describes the Router.
func RouterKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Router", APIVersion: kind.Group, Manifest: true,
		Restore: kind.RestoreEarly, Deletion: kind.DeleteAtOnce, Writer: kind.RoleAdmin, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Immutable Status PodTemplate Scale Index Health RestoreStatus Explain",
		Fields: []schema.Rule{schema.Accept(
			"spec.address", "spec.trustedProxies", "spec.proxyProtocol", "spec.accessLog", "spec.underscoresInHeaders", "spec.hsts",
			"spec.sharedHosts.host", "spec.sharedHosts.namespaces", "spec.acme.directory", "spec.acme.email", "spec.acme.caBundle",
			"spec.acme.externalAccountBinding.keyID", "spec.acme.externalAccountBinding.secretName",
		)},
	}, kind.Parts[Router]{Columns: routerColumns, Validate: validateRouter, Spec: func(r *Router) any { return &r.Spec }})
}

// DeepCopyObject implements runtime.Object.
func (r *Router) DeepCopyObject() runtime.Object {
	out := *r
	r.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	s := &out.Spec
	s.TrustedProxies = slices.Clone(s.TrustedProxies)
	s.ProxyProtocol = slices.Clone(s.ProxyProtocol)
	s.SharedHosts = slices.Clone(s.SharedHosts)
	for i := range s.SharedHosts {
		s.SharedHosts[i].Namespaces = slices.Clone(s.SharedHosts[i].Namespaces)
	}
	return &out
}

var routerColumns = []kind.ColumnOf[Router]{
	kind.NameColumn[Router](),
	{Name: "ADDRESS", Cell: func(r *Router, _ *kind.TableOptions) string { return cmp.Or(r.Spec.Address, "<every node>") }},
	{Name: "CA", Cell: func(r *Router, _ *kind.TableOptions) string { return cmp.Or(r.Spec.ACME.Directory, "<default>") }},
	{Name: "ACCESS LOG", Cell: func(r *Router, _ *kind.TableOptions) string { return strconv.FormatBool(r.Spec.AccessLog) }},
	kind.AgeColumn[Router](),
}

// maxSources is the maximum length of a list of addresses and CIDR blocks.
const maxSources = 1000

// ParseSource parses an address or a CIDR block.
func ParseSource(text string) (netip.Prefix, bool) {
	if a, err := netip.ParseAddr(text); err == nil && a.Zone() == "" {
		a = a.Unmap()
		return netip.PrefixFrom(a, a.BitLen()), true
	}
	p, err := netip.ParsePrefix(text)
	if err == nil && p.Addr().Is4In6() && p.Bits() >= 96 { // clients' addresses are compared unmapped
		p = netip.PrefixFrom(p.Addr().Unmap(), p.Bits()-96)
	}
	return p.Masked(), err == nil
}

// Shares reports whether an administrator lets a namespace define rules for a host.
func (s *RouterSpec) Shares(host, namespace string) bool {
	return slices.ContainsFunc(s.SharedHosts, func(h SharedHost) bool { return h.Host == host && slices.Contains(h.Namespaces, namespace) })
}

func validateRouter(p *schema.Problems, r *Router) {
	if r.Name != "" && r.Name != RouterName {
		p.Hint("metadata.name", "rename it; a cluster has only one Router", "%q: must be %q", schema.Clip(r.Name), RouterName)
	}
	if text := r.Spec.Address; text != "" {
		if a, err := netip.ParseAddr(text); err != nil || !a.Is4() || !a.IsGlobalUnicast() {
			p.Hint("spec.address", "use an address from an AddressPool, or remove it to listen on every node",
				"%q: must be an IPv4 host address", schema.Clip(text))
		}
	}
	validateSources(p, "spec.trustedProxies", r.Spec.TrustedProxies)
	validateSources(p, "spec.proxyProtocol", r.Spec.ProxyProtocol)
	for i, shared := range r.Spec.SharedHosts {
		path := schema.Indexed("spec.sharedHosts", i)
		if shared.Host != route.AnyHost {
			validateHost(p, path+".host", shared.Host)
		}
		if len(shared.Namespaces) == 0 {
			p.Hint(path+".namespaces", "list the namespaces that may define rules for the host", "is required")
		}
		for j, namespace := range shared.Namespaces {
			p.Each(schema.Indexed(path+".namespaces", j), namespace, validation.IsDNS1123Label(namespace))
		}
	}
	if text := r.Spec.HSTS; text != "" && !hstsPattern.MatchString(text) {
		p.Hint("spec.hsts", `use a value such as "max-age=31536000; includeSubDomains"`,
			"%q: must be max-age=SECONDS, optionally followed by includeSubDomains and preload", schema.Clip(text))
	}
	validateACME(p, &r.Spec.ACME)
}

var hstsPattern = regexp.MustCompile(`(?i)^max-age=\d{1,10}(; *(includeSubDomains|preload)){0,2};?$`)

func validateSources(p *schema.Problems, path string, list []string) {
	if len(list) > maxSources {
		p.Add(path, "has %d entries; the limit is %d", len(list), maxSources)
		return
	}
	for i, text := range list {
		if _, ok := ParseSource(text); !ok {
			p.Hint(schema.Indexed(path, i), "use a form such as 192.0.2.7 or 192.0.2.0/24",
				"%q: must be an address or a CIDR block", schema.Clip(text))
		}
	}
}

var keyIDPattern = regexp.MustCompile(`^[!-~]{1,256}$`)

func validateACME(p *schema.Problems, a *ACME) {
	if a.Directory != "" && a.Directory != string(IssuerLocal) {
		if u, err := url.Parse(a.Directory); err != nil || u.Scheme != "https" || u.Host == "" || u.User != nil {
			p.Add("spec.acme.directory", "%q: must be an https URL or %q", schema.Clip(a.Directory), IssuerLocal)
		}
	}
	if a.Email != "" {
		if parsed, err := mail.ParseAddress(a.Email); err != nil || parsed.Address != a.Email {
			p.Add("spec.acme.email", "%q: must be an email address", schema.Clip(a.Email))
		}
	}
	if b := a.ExternalAccountBinding; b != (AccountBinding{}) {
		const path = "spec.acme.externalAccountBinding"
		if !keyIDPattern.MatchString(b.KeyID) {
			p.Hint(path+".keyID", "use the key ID that the CA shows next to the HMAC key", "must be 1 to 256 ASCII characters without spaces")
		}
		if b.SecretName == "" {
			p.Hint(path+".secretName", "name a Secret in the namespace "+SystemNamespace+" that has the key "+KeyHMAC, "is required")
		} else {
			p.Each(path+".secretName", b.SecretName, validation.IsDNS1123Subdomain(b.SecretName))
		}
	}
	if a.CABundle == "" {
		return
	}
	block, rest := pem.Decode([]byte(a.CABundle))
	for valid := false; !valid || block != nil; block, rest = pem.Decode(rest) {
		valid = block != nil && block.Type == "CERTIFICATE"
		if !valid {
			p.Add("spec.acme.caBundle", "must contain only PEM certificates")
			return
		}
	}
}
