package ingress

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"time"
	"unicode"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/network/route"
)

// NginxPrefix is the prefix of ingress-nginx's annotations. The router supports them under their
// original names.
const NginxPrefix = "nginx.ingress.kubernetes.io/"

// Limits of annotations.
const (
	maxAliases = 50
	maxValue   = 2048 // bytes in a value that is not a list of hosts or addresses
)

// Settings are the parsed annotations of an Ingress.
type Settings struct {
	// Options apply to all rules. RedirectToHTTPS only applies to hosts with TLS.
	Options  route.Options
	UseRegex bool
	Aliases  []string // further names for the first host
	WWW      bool     // redirect from the name with or without "www."

	// Errors lists the annotations that are invalid, or that restrict access and are unsupported.
	// If the list is not empty, the Ingress must not forward any request.
	Errors []schema.Problem
	// Warnings lists the annotations that have no effect.
	Warnings []schema.Problem
}

// An annotationParser removes the annotations that it understands from rest.
type annotationParser struct {
	Settings
	namespace string
	all, rest map[string]string
	known     []string // the supported keys
}

// ParseAnnotations interprets the annotations of an Ingress in a namespace. Every annotation that
// is addressed to an ingress controller takes effect, or is listed in Errors or Warnings.
func ParseAnnotations(namespace string, annotations map[string]string) *Settings {
	p := &annotationParser{namespace: namespace, all: annotations, rest: maps.Clone(annotations)}
	o := &p.Options
	o.MaxBodyBytes = read(p, "proxy-body-size", 0, parseSize)
	o.ConnectTimeout = read(p, "proxy-connect-timeout", 0, parseTimeout)
	o.ReadTimeout = read(p, "proxy-read-timeout", 0, parseTimeout)
	o.SendTimeout = read(p, "proxy-send-timeout", 0, parseTimeout)
	o.Protocol = read(p, "backend-protocol", route.HTTP, parseProtocol)
	o.UpstreamHost = read(p, "upstream-vhost", "", parseUpstreamHost)
	o.ForwardedPrefix = read(p, "x-forwarded-prefix", "", parsePath)
	o.AppRoot = read(p, "app-root", "", parseAppRoot)
	o.RedirectToHTTPS = read(p, "ssl-redirect", true, parseBool)
	o.ForceHTTPS = read(p, "force-ssl-redirect", false, parseBool)
	o.AllowFrom = p.sources("allowlist-source-range", "whitelist-source-range")
	o.DenyFrom = p.sources("denylist-source-range")
	p.UseRegex = read(p, "use-regex", false, parseBool)
	p.WWW = read(p, "from-to-www-redirect", false, parseBool)
	p.aliases()
	p.rewrite()
	p.redirects()
	p.affinity()
	p.cors()
	p.basicAuth()
	p.forwardAuth()
	for _, key := range slices.Sorted(maps.Keys(p.rest)) {
		p.unsupported(key, strings.TrimSpace(p.rest[key]))
	}
	return &p.Settings
}

// take removes an ingress-nginx annotation and returns its value. An empty value counts as unset,
// because charts render one for an option that the user did not set.
func (p *annotationParser) take(name string) string {
	key := NginxPrefix + name
	value := p.rest[key]
	delete(p.rest, key)
	p.known = append(p.known, key)
	return strings.TrimSpace(value)
}

func (p *annotationParser) fail(key, hint, format string, args ...any) {
	p.Errors = append(p.Errors, schema.Problem{Path: annotationPath(key), Msg: fmt.Sprintf(format, args...), Hint: hint})
}

func (p *annotationParser) warn(key, hint, format string, args ...any) {
	p.Warnings = append(p.Warnings, schema.Problem{Path: annotationPath(key), Msg: fmt.Sprintf(format, args...), Hint: hint})
}

// read parses an ingress-nginx annotation. It returns fallback if the annotation is unset or
// invalid.
func read[T any](p *annotationParser, name string, fallback T, parse func(string) (T, error)) T {
	text := p.take(name)
	if text == "" {
		return fallback
	}
	var value T
	var err error
	switch {
	case len(text) > maxValue:
		err = fmt.Errorf("must be at most %d characters", maxValue)
	case strings.ContainsFunc(text, unicode.IsControl):
		err = errors.New("must not contain line breaks or other control characters")
	default:
		value, err = parse(text)
	}
	if err != nil {
		p.fail(NginxPrefix+name, "", "%q: %v", schema.Clip(text), err)
		return fallback
	}
	return value
}

// requires warns that the annotations that start with prefix have no effect, because the annotation
// named other is not set.
func (p *annotationParser) requires(prefix, other string) {
	for _, key := range slices.Sorted(maps.Keys(p.rest)) {
		if name, ok := strings.CutPrefix(key, NginxPrefix); ok && strings.HasPrefix(name, prefix) && p.take(name) != "" {
			p.warn(key, "", "has no effect without %s%s", NginxPrefix, other)
		}
	}
}

// splitList splits a value at commas and white space.
func splitList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || unicode.IsSpace(r) })
}

// sources parses a list of client addresses. names are the annotation's current and former names.
func (p *annotationParser) sources(names ...string) (out []netip.Prefix) {
	for _, name := range names {
		key := NginxPrefix + name
		_, set := p.rest[key]
		text := p.take(name)
		if text == "" {
			if set {
				p.warn(key, "", "is empty and has no effect")
			}
			continue
		}
		items := splitList(text)
		if len(items) == 0 || len(items) > maxSources {
			p.fail(key, "", "must list between 1 and %d addresses or CIDR blocks", maxSources)
			continue
		}
		var list []netip.Prefix
		for _, item := range items {
			prefix, ok := ParseSource(item)
			if !ok {
				p.fail(key, "use a form such as 192.0.2.7,198.51.100.0/24", "%q: must be an address or a CIDR block", schema.Clip(item))
				break
			}
			list = append(list, prefix)
		}
		if out != nil && !slices.Equal(out, list) {
			p.fail(key, "keep one of them", "differs from %s%s", NginxPrefix, names[0])
		}
		out = list
	}
	return out
}

func (p *annotationParser) aliases() {
	const key = NginxPrefix + "server-alias"
	names := splitList(strings.ToLower(p.take("server-alias")))
	if len(names) > maxAliases {
		p.fail(key, "", "has %d names; the limit is %d", len(names), maxAliases)
		return
	}
	for _, name := range names {
		if msg, _ := checkHost(name); msg != "" {
			p.fail(key, "", "%q: %s", schema.Clip(name), msg)
			return
		}
	}
	p.Aliases = names
}

func (p *annotationParser) rewrite() {
	// As in nginx, a target that is a URL redirects the client.
	if target := strings.TrimSpace(p.rest[NginxPrefix+"rewrite-target"]); isURL(target) {
		p.Options.Redirect = read(p, "rewrite-target", nil, redirectParser(http.StatusFound))
		return
	}
	p.Options.Rewrite = read(p, "rewrite-target", "", parseRewrite)
}

// redirects parses the redirect annotations. As in ingress-nginx, temporal-redirect overrides
// permanent-redirect.
func (p *annotationParser) redirects() {
	for _, r := range []struct {
		name string
		code int
	}{{"permanent-redirect", http.StatusMovedPermanently}, {"temporal-redirect", http.StatusFound}} {
		redirect := read(p, r.name, nil, redirectParser(r.code))
		if redirect == nil {
			p.requires(r.name+"-code", r.name)
			continue
		}
		if p.Options.Redirect != nil {
			p.warn(NginxPrefix+r.name, "keep one of them", "overrides another redirect")
		}
		redirect.Code = read(p, r.name+"-code", r.code, parseRedirectCode)
		p.Options.Redirect = redirect
	}
}

func (p *annotationParser) affinity() {
	if read(p, "affinity", "", oneOf("cookie")) == "" {
		p.requires("session-cookie-", "affinity")
		p.requires("affinity-mode", "affinity")
		return
	}
	if read(p, "affinity-mode", "", oneOf("balanced", "persistent")) == "balanced" {
		p.warn(NginxPrefix+"affinity-mode", "", "is ignored: a session stays with its Pod when other Pods are added")
	}
	expires := read(p, "session-cookie-expires", 0, parseSeconds)
	p.Options.Affinity = &route.Affinity{
		Cookie:   read(p, "session-cookie-name", "INGRESSCOOKIE", parseToken),
		Path:     read(p, "session-cookie-path", "", parseCookiePath),
		Domain:   read(p, "session-cookie-domain", "", parseDomain),
		MaxAge:   read(p, "session-cookie-max-age", expires, parseSeconds),
		SameSite: read(p, "session-cookie-samesite", "", oneOf("None", "Lax", "Strict")),
		Secure:   read(p, "session-cookie-secure", false, parseBool),
	}
}

func (p *annotationParser) cors() {
	if !read(p, "enable-cors", false, parseBool) {
		p.requires("cors-", "enable-cors")
		return
	}
	const headers = "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization"
	p.Options.CORS = &route.CORS{
		Origins:       read(p, "cors-allow-origin", []string{"*"}, parseOrigins),
		Methods:       read(p, "cors-allow-methods", "GET, PUT, POST, DELETE, PATCH, OPTIONS", parseTokens),
		Headers:       read(p, "cors-allow-headers", headers, parseTokens),
		ExposeHeaders: read(p, "cors-expose-headers", "", parseTokens),
		Credentials:   read(p, "cors-allow-credentials", true, parseBool),
		MaxAge:        read(p, "cors-max-age", 20*24*time.Hour, parseSeconds),
	}
}

func (p *annotationParser) basicAuth() {
	before := len(p.Errors)
	enabled := read(p, "auth-type", "", oneOf("basic")) != ""
	secret := read(p, "auth-secret", "", p.parseSecretName)
	if len(p.Errors) == before && !enabled && secret == "" {
		p.requires("auth-realm", "auth-type")
		p.requires("auth-secret-type", "auth-type")
		return
	}
	auth := &route.BasicAuth{
		Secret: p.namespace + "/" + secret,
		Map:    read(p, "auth-secret-type", "", oneOf("auth-file", "auth-map")) == "auth-map",
		Realm:  read(p, "auth-realm", "", func(text string) (string, error) { return text, nil }),
	}
	switch {
	case len(p.Errors) > before:
	case !enabled:
		p.fail(NginxPrefix+"auth-secret", "add "+NginxPrefix+"auth-type: basic", "does not enable authentication unless auth-type is set")
	case secret == "":
		p.fail(NginxPrefix+"auth-type", "set auth-secret to a Secret whose \"auth\" key contains an htpasswd file", "requires %sauth-secret", NginxPrefix)
	default:
		p.Options.BasicAuth = auth
	}
}

// parseSecretName parses "name" or "namespace/name".
func (p *annotationParser) parseSecretName(text string) (string, error) {
	name := strings.TrimPrefix(text, p.namespace+"/")
	if strings.Contains(name, "/") {
		return "", errors.New("must be a Secret in the Ingress's own namespace")
	}
	if len(validation.IsDNS1123Subdomain(name)) > 0 {
		return "", errors.New("must be the name of a Secret")
	}
	if IsKeySecret(p.namespace, name) {
		return "", errors.New("is reserved for the router")
	}
	return name, nil
}
