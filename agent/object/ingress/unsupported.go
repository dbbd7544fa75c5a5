package ingress

import (
	"cmp"
	"slices"
	"strings"

	"github.com/skein-dev/skein/agent/object/schema"
)

// controllerDomains are substrings of the prefixes that ingress controllers use for their
// annotations. Annotations with other prefixes are treated as plain metadata.
var controllerDomains = []string{
	"ingress", "nginx", "traefik", "haproxy", "konghq", "contour", "apisix", "higress", "pomerium", "zalando.org", "appprotect",
	"networking.gke.io", "virtual-server.f5.com", "ngrok.com", "tailscale.com", "getambassador.io", "cert-manager.io",
}

// restrictions are substrings of the names of annotations that restrict access, or that hold
// arbitrary configuration and therefore might restrict access. Matching substrings also covers
// misspellings and future annotations.
var restrictions = []string{
	"snippet", "config-backend", "config-frontend", "lua", "middleware", "plugin", "filter", "predicate", "override", "actions.",
	"auth", "jwt", "oidc", "oauth", "htpasswd", "csrf", "policy", "policies",
	"allow", "whitelist", "deny", "blacklist", "block", "source-range", "cidr", "security-group", "prefix-list", "private", "internal",
	"mtls", "client-cert", "client-ca", "verify", "tls.options", "passthrough", "proxy-ssl-secret",
	"limit", "modsecurity", "owasp", "waf", "shield", "protect", "conditions.", "methods", "headers.", "match",
}

// inEffect maps unsupported ingress-nginx annotations to the value that matches the router's fixed
// behavior. An annotation with that value causes no warning.
var inEffect = map[string]string{
	"proxy-buffering": "off", "proxy-request-buffering": "off", "proxy-http-version": "1.1", "proxy-max-temp-file-size": "0",
	"preserve-trailing-slash": "true", "service-upstream": "false", "satisfy": "all", "session-cookie-change-on-failure": "true",
}

// alternatives maps substrings of the names of unsupported annotations to hints. The first match is
// used.
var alternatives = []struct{ part, hint string }{
	{"auth-snippet", "remove it; the router already sends the X-Original and X-Forwarded headers, and accepts a snippet that only sets those"},
	{"snippet", "remove it, or move the configuration into the application or a proxy in its Pod"},
	{"canary", "use the annotation skein.dev/canary on the Deployment"},
	{"passthrough", "use a Service of type LoadBalancer on another port, or " + NginxPrefix + "backend-protocol: HTTPS"},
	{"buffer", "remove it; the router streams requests and responses"},
	{"certresolver", "request a certificate with " + AnnotationTLS + ": auto"},
	{"body-size", "use " + NginxPrefix + "proxy-body-size"},
}

// unsupported handles an annotation that the parser did not recognize.
func (p *annotationParser) unsupported(key, value string) {
	lower, value := strings.ToLower(key), strings.ToLower(value)
	domain, name, qualified := strings.Cut(lower, "/")
	if !qualified { // such as "traefik.frontend.rule.type"
		domain, name, _ = strings.Cut(lower, ".")
	} else if rest, ok := strings.CutPrefix(lower, "kubernetes.io/ingress."); ok {
		domain = "ingress"
		name = rest
	}
	switch {
	case !containsAny(domain, controllerDomains), name == "", key == AnnotationClass, slices.Contains(issuerAnnotations, key):
	case domain+"/" == NginxPrefix && inEffect[name] == value:
	case slices.Contains(p.known, NginxPrefix+name) && strings.TrimSpace(p.all[NginxPrefix+name]) == strings.TrimSpace(p.all[key]):
		// Charts repeat a setting for several controllers.
	case httpsOnly(domain, name, value):
		p.Options.ForceHTTPS = true
	case restricts(domain, name, value):
		hint := cmp.Or(p.alternative(key, name), "enforce it in the application or in a proxy in its Pod, and then remove the annotation")
		p.fail(key, hint, "is not supported, and ignoring it could let through requests that should be blocked")
	default:
		p.warn(key, p.alternative(key, name), "is not supported and is ignored")
	}
}

func containsAny(text string, parts []string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(text, part) })
}

// allOf reports whether list is not empty and contains only the given items.
func allOf(list string, items ...string) bool {
	all := splitList(list)
	return len(all) > 0 && !slices.ContainsFunc(all, func(item string) bool { return !slices.Contains(items, item) })
}

// httpsOnly reports whether another controller's annotation prevents plain HTTP requests from
// reaching the backend.
func httpsOnly(domain, name, value string) bool {
	switch name {
	case "allow-http":
		return value == "false"
	case "router.entrypoints", "frontend-entry-points":
		return allOf(value, "websecure", "https")
	case "protocols":
		return domain == "konghq.com" && allOf(value, "https")
	case "router.tls", "force-ssl-redirect", "redirect-to-https":
		return value == "true"
	}
	return false
}

// restricts reports whether ignoring an annotation could admit requests that the annotation would
// reject.
func restricts(domain, name, value string) bool {
	switch {
	case slices.Contains([]string{"", "false", "off", "none", "disabled", "0"}, value), strings.HasSuffix(domain, "cert-manager.io"):
		return false
	case name == "router.entrypoints", name == "frontend-entry-points": // any other entry point may be a private listener
		return !allOf(value, "web", "websecure", "http", "https")
	case name == "scheme":
		return value == "internal"
	case name == "canary":
		return true
	case strings.Contains(name, "cors"), name == "allow-http", name == "enable-global-auth", name == "router.pathmatcher",
		strings.HasSuffix(name, "ssl-policy"), strings.HasSuffix(name, "balance-policy"):
		return false
	}
	return containsAny(name, restrictions) || strings.Contains(domain, "pomerium")
}

// alternative returns a hint for an unsupported annotation, or "".
func (p *annotationParser) alternative(key, name string) string {
	if slices.Contains(p.known, NginxPrefix+name) {
		return "use " + NginxPrefix + name
	}
	for _, a := range alternatives {
		if strings.Contains(name, a.part) {
			return a.hint
		}
	}
	if !strings.HasPrefix(key, NginxPrefix) {
		return ""
	}
	names := make([]string, len(p.known))
	for i, known := range p.known {
		names[i] = strings.TrimPrefix(known, NginxPrefix)
	}
	if near := schema.NearestName(name, names); near != "" {
		return "did you mean " + NginxPrefix + near + "?"
	}
	return ""
}
