package ingress

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Limits of one Ingress.
const (
	maxHosts      = 500
	maxPaths      = 1000
	maxPathLength = 1024
)

// IngressKind describes Ingresses.
func IngressKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "Ingress", APIVersion: "networking.k8s.io/v1", Plural: "ingresses", Short: "ing", Namespaced: true, Manifest: true,
		Restore: kind.RestoreLast, Deletion: kind.DeleteAtOnce, Writer: kind.RoleEdit, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: "Selectable Default Immutable PodTemplate Scale Health RestoreStatus Explain",
		Fields: slices.Concat([]schema.Rule{
			schema.Accept("spec.ingressClassName", "spec.tls.hosts", "spec.tls.secretName",
				"spec.rules.host", "spec.rules.http.paths.path", "spec.rules.http.paths.pathType"),
			schema.ClusterSets("status"),
		}, schema.Within("spec.defaultBackend", backendRules), schema.Within("spec.rules.http.paths.backend", backendRules)),
	}, kind.Parts[networkingv1.Ingress]{
		Columns: ingressColumns, Validate: validateIngress, Index: Index,
		Spec:   func(ing *networkingv1.Ingress) any { return &ing.Spec },
		Status: func(next, old *networkingv1.Ingress) { next.Status = old.Status },
	})
}

var backendRules = []schema.Rule{
	schema.Accept("service.name", "service.port.name", "service.port.number"),
	schema.Refuse("use a Service as the backend", "resource"),
}

var ingressColumns = []kind.ColumnOf[networkingv1.Ingress]{
	kind.NameColumn[networkingv1.Ingress](),
	{Name: "Class", Cell: func(ing *networkingv1.Ingress, _ *kind.TableOptions) string {
		return kind.OrNone(kind.OneLine(ClassName(ing)))
	}},
	{Name: "Hosts", Cell: func(ing *networkingv1.Ingress, _ *kind.TableOptions) string {
		var hosts []string
		for _, r := range ing.Spec.Rules {
			if r.Host != "" && !slices.Contains(hosts, r.Host) {
				hosts = append(hosts, r.Host)
			}
		}
		if len(hosts) > 3 {
			return fmt.Sprintf("%s + %d more...", strings.Join(hosts[:3], ","), len(hosts)-3)
		}
		return cmp.Or(strings.Join(hosts, ","), "*")
	}},
	{Name: "Address", Cell: func(ing *networkingv1.Ingress, _ *kind.TableOptions) string { return strings.Join(Addresses(ing), ",") }},
	{Name: "Ports", Cell: func(ing *networkingv1.Ingress, _ *kind.TableOptions) string {
		if len(ing.Spec.TLS) > 0 || RequestedIssuer(ing) != "" {
			return "80, 443"
		}
		return "80"
	}},
	kind.AgeColumn[networkingv1.Ingress](),
}

// Addresses returns the addresses in an Ingress's status.
func Addresses(ing *networkingv1.Ingress) []string {
	var out []string
	for _, a := range ing.Status.LoadBalancer.Ingress {
		out = append(out, a.IP)
	}
	return out
}

// RequestedIssuer returns the issuer that an Ingress's annotations request, or "".
func RequestedIssuer(ing *networkingv1.Ingress) Issuer { return IssuerOf(ing.Annotations) }

// IssuerOf returns the issuer that the annotations of an Ingress or a Gateway request, or "".
func IssuerOf(a map[string]string) Issuer {
	switch issuer := Issuer(a[AnnotationTLS]); {
	case issuer == TLSOff:
		return ""
	case issuer == IssuerAuto, issuer == IssuerACME, issuer == IssuerLocal:
		return issuer
	case slices.ContainsFunc(issuerAnnotations, func(key string) bool { return a[key] != "" && a[key] != "false" }):
		return IssuerAuto
	}
	return ""
}

// issuerAnnotations are the annotations that request a certificate from other tools, such as
// cert-manager.
var issuerAnnotations = []string{
	"kubernetes.io/tls-acme", "cert-manager.io/cluster-issuer", "cert-manager.io/issuer",
	"certmanager.k8s.io/cluster-issuer", "certmanager.k8s.io/issuer",
}

// TLSOff is the value of AnnotationTLS that disables automatic certificates.
const TLSOff = "off"

func validateIngress(p *schema.Problems, ing *networkingv1.Ingress) {
	s := &ing.Spec
	if len(s.Rules) == 0 && s.DefaultBackend == nil {
		p.Add("spec", "must have rules or a defaultBackend")
	}
	if name := s.IngressClassName; name != nil && *name != "" {
		p.Each("spec.ingressClassName", *name, validation.IsDNS1123Subdomain(*name))
		if other := ing.Annotations[AnnotationClass]; other != "" && other != *name {
			p.Hint(annotationPath(AnnotationClass), "remove the annotation", "%q: must match spec.ingressClassName", schema.Clip(other))
		}
	}
	if value, ok := ing.Annotations[AnnotationTLS]; ok {
		p.OneOf(annotationPath(AnnotationTLS), value, string(IssuerAuto), string(IssuerACME), string(IssuerLocal), TLSOff)
	}
	if s.DefaultBackend != nil {
		validateBackend(p, "spec.defaultBackend", s.DefaultBackend)
	}
	validateRules(p, s.Rules)
	names := 0
	for _, entry := range s.TLS {
		names += max(1, len(entry.Hosts))
	}
	if names > maxHosts {
		p.Hint("spec.tls", "split the Ingress", "has %d hosts; the limit is %d", names, maxHosts)
		return
	}
	for i, entry := range s.TLS {
		path := schema.Indexed("spec.tls", i)
		for j, host := range entry.Hosts {
			validateHost(p, schema.Indexed(path+".hosts", j), host)
		}
		if strings.Contains(entry.SecretName, "/") {
			p.Hint(path+".secretName", "copy the Secret to the Ingress's namespace",
				"%q: must be the name of a Secret in the same namespace", schema.Clip(entry.SecretName))
		} else if IsKeySecret(ing.Namespace, entry.SecretName) {
			p.Add(path+".secretName", "%q: is reserved for the router", schema.Clip(entry.SecretName))
		} else if entry.SecretName != "" {
			p.Each(path+".secretName", entry.SecretName, validation.IsDNS1123Subdomain(entry.SecretName))
		}
	}
}

func annotationPath(key string) string { return schema.Keyed("metadata.annotations", key) }

func validateRules(p *schema.Problems, rules []networkingv1.IngressRule) {
	hosts := map[string]bool{}
	paths := 0
	for _, r := range rules {
		hosts[r.Host] = true
		if r.HTTP != nil {
			paths += len(r.HTTP.Paths)
		}
	}
	if len(hosts) > maxHosts || paths > maxPaths {
		p.Hint("spec.rules", "split the Ingress", "has %s and %s; the limits are %d and %d",
			kind.Count(len(hosts), "host"), kind.Count(paths, "path"), maxHosts, maxPaths)
		return
	}
	for i, r := range rules {
		path := schema.Indexed("spec.rules", i)
		if r.Host != "" {
			validateHost(p, path+".host", r.Host)
		}
		if r.HTTP == nil {
			continue
		}
		if len(r.HTTP.Paths) == 0 {
			p.Add(path+".http.paths", "is required")
		}
		for j := range r.HTTP.Paths {
			validatePath(p, schema.Indexed(path+".http.paths", j), &r.HTTP.Paths[j])
		}
	}
}

func validateHost(p *schema.Problems, path, host string) {
	if msg, hint := checkHost(host); msg != "" {
		p.Hint(path, hint, "%q: %s", schema.Clip(host), msg)
	}
}

// checkHost returns why a text is neither a host name nor a wildcard, or "" if it is valid.
func checkHost(host string) (msg, hint string) {
	name := strings.TrimPrefix(host, "*.")
	_, err := netip.ParseAddr(host)
	switch {
	case err == nil:
		return "must be a DNS name, not an IP address", "omit the host to match requests for any address"
	case strings.Contains(name, "*"):
		return `a wildcard must be the whole first label, as in "*.example.com"`, "omit the host to match every name"
	case strings.ContainsAny(name, ":/"):
		return "must be a DNS name, without a scheme, port or path", ""
	case name != strings.ToLower(name):
		return "must be lowercase", ""
	case strings.ContainsFunc(name, func(r rune) bool { return r > unicode.MaxASCII }):
		return "must be ASCII", "use the name's Punycode form (xn--)"
	case len(host) > validation.DNS1123SubdomainMaxLength || len(validation.IsDNS1123Subdomain(name)) > 0:
		return "must be a DNS name of letters, digits, '-' and '.', with at most 253 characters", ""
	}
	return "", ""
}

func validatePath(p *schema.Problems, path string, h *networkingv1.HTTPIngressPath) {
	validateBackend(p, path+".backend", &h.Backend)
	if h.PathType == nil {
		p.Hint(path+".pathType", "use Prefix to match the path and everything below it", "is required")
		return
	}
	const specific = networkingv1.PathTypeImplementationSpecific
	p.OneOf(path+".pathType", string(*h.PathType), string(networkingv1.PathTypeExact), string(networkingv1.PathTypePrefix), string(specific))
	path += ".path"
	switch {
	case len(h.Path) > maxPathLength:
		p.Add(path, "must be at most %d characters", maxPathLength)
	case h.Path == "" && *h.PathType == specific:
	case !strings.HasPrefix(h.Path, "/"):
		p.Add(path, "%q: must start with /", schema.Clip(h.Path))
	case strings.ContainsFunc(h.Path, unicode.IsControl):
		p.Add(path, "%q: must not contain control characters", schema.Clip(h.Path))
	case *h.PathType != specific:
		for _, bad := range []string{"//", "/./", "/../", "%2f", "%2F"} {
			if strings.Contains(h.Path, bad) {
				p.Add(path, "%q: must not contain %q", schema.Clip(h.Path), bad)
			}
		}
		for _, bad := range []string{"/..", "/."} {
			if strings.HasSuffix(h.Path, bad) {
				p.Add(path, "%q: must not end with %q", schema.Clip(h.Path), bad)
			}
		}
	}
}

func validateBackend(p *schema.Problems, path string, b *networkingv1.IngressBackend) {
	path += ".service"
	s := b.Service
	switch {
	case s == nil:
		p.Hint(path, "specify a Service and its port, such as service: {name: web, port: {number: 80}}", "is required")
		return
	case s.Name == "":
		p.Add(path+".name", "is required")
	default:
		p.Each(path+".name", s.Name, validation.IsDNS1123Label(s.Name))
	}
	switch port := s.Port; {
	case port.Name != "" && port.Number != 0:
		p.Hint(path+".port", "keep one of them", "cannot have both a name and a number")
	case port.Name != "":
		p.Each(path+".port.name", port.Name, validation.IsDNS1123Label(port.Name))
	case port.Number != 0:
		p.Between(path+".port.number", int64(port.Number), 1, 65535)
	default:
		p.Add(path+".port", "must have a name or a number")
	}
}
