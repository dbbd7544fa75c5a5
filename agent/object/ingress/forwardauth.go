package ingress

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/internal/network/route"
)

// AnnotationAuthURL enables forward authentication.
const AnnotationAuthURL = NginxPrefix + "auth-url"

const maxAuthHeaders = 50

func (p *annotationParser) forwardAuth() {
	enabled := strings.TrimSpace(p.rest[AnnotationAuthURL]) != ""
	if !enabled {
		p.take("auth-url")
		// Any of these means that the author expects a login.
		for _, name := range []string{"auth-signin", "auth-response-headers"} {
			if p.take(name) != "" {
				p.fail(NginxPrefix+name, "add "+AnnotationAuthURL, "does not enable authentication unless auth-url is set")
			}
		}
		return
	}
	before := len(p.Errors)
	auth := read(p, "auth-url", &route.ForwardAuth{}, p.parseAuthURL)
	auth.Method = read(p, "auth-method", "", oneOf("GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"))
	auth.SignIn = read(p, "auth-signin", "", signInParser(read(p, "auth-signin-redirect-param", "rd", parseParameter)))
	auth.ResponseHeaders = read(p, "auth-response-headers", nil, parseAuthHeaders)
	auth.AlwaysSetCookie = read(p, "auth-always-set-cookie", false, parseBool)
	auth.RequestRedirect = read(p, "auth-request-redirect", "", func(text string) (string, error) {
		_, err := route.ParseTemplate(text)
		return text, err
	})
	if isRedundantSnippet(p.rest[NginxPrefix+"auth-snippet"]) {
		p.take("auth-snippet")
	}
	for _, name := range []string{"auth-cache-key", "auth-cache-duration"} {
		if p.take(name) != "" {
			p.warn(NginxPrefix+name, "", "is ignored: the router asks the authentication service about every request")
		}
	}
	for _, name := range []string{"auth-keepalive", "auth-keepalive-requests", "auth-keepalive-timeout", "auth-keepalive-share-vars"} {
		if p.take(name) != "" {
			p.warn(NginxPrefix+name, "", "is ignored: the router manages its connections to the authentication service")
		}
	}
	if len(p.Errors) == before {
		p.Options.ForwardAuth = auth
	}
}

func (p *annotationParser) parseAuthURL(text string) (*route.ForwardAuth, error) {
	u, err := route.ParseURL(text)
	if err != nil {
		return nil, err
	}
	auth := &route.ForwardAuth{URL: text}
	addr, notAddr := netip.ParseAddr(u.Host)
	switch {
	case u.Host == "" && u.Port != "":
		return nil, errors.New("must not have a port after $host")
	case u.Host == "":
		return auth, nil
	case u.Scheme == "":
		return nil, errors.New("can only have $scheme together with $host, because a client could then turn off TLS")
	case notAddr == nil && !addr.IsGlobalUnicast(), strings.HasSuffix("."+u.Host, ".localhost"):
		return nil, errors.New("must not point at a node's loopback or link-local addresses; name a Service, as in http://NAME:PORT/PATH")
	}
	port := cmp.Or(u.Port, map[string]string{"http": "80", "https": "443"}[u.Scheme])
	auth.Target = route.Target{Namespace: p.namespace, Service: route.OutsideHost(u.Host), Port: port}
	name := strings.TrimSuffix(u.Host, "."+podspec.ClusterDomain)
	if !strings.HasSuffix(name, ".svc") && name == u.Host && strings.Contains(name, ".") {
		return auth, nil
	}
	service, namespace, qualified := strings.Cut(strings.TrimSuffix(name, ".svc"), ".")
	if name == u.Host && !strings.Contains(name, ".") {
		namespace = p.namespace
		qualified = true
	} else if !strings.HasSuffix(name, ".svc") || len(validation.IsDNS1123Label(namespace)) > 0 {
		qualified = false
	}
	if !qualified || len(validation.IsDNS1123Label(service)) > 0 {
		return nil, fmt.Errorf("must name a Service as NAME or NAME.NAMESPACE.svc.%s", podspec.ClusterDomain)
	}
	auth.Target.Namespace = namespace
	auth.Target.Service = service
	return auth, nil
}

func parseParameter(text string) (string, error) {
	if !route.IsHostName(text) {
		return "", errors.New("must consist of letters, digits, '-', '_' and '.'")
	}
	return text, nil
}

// signInParser returns a parser that adds the request's URL as the given parameter, unless the
// sign-in URL already has that parameter.
func signInParser(parameter string) func(string) (string, error) {
	return func(text string) (string, error) {
		if _, err := route.ParseURL(text); err != nil {
			return "", err
		}
		base, query, _ := strings.Cut(text, "?")
		fields := slices.DeleteFunc(strings.Split(query, "&"), func(f string) bool { return f == "" || f == parameter+"=" })
		if !slices.ContainsFunc(fields, func(f string) bool { return strings.HasPrefix(f, parameter+"=") }) {
			fields = append(fields, parameter+"=$scheme://$http_host$escaped_request_uri")
		}
		return base + "?" + strings.Join(fields, "&"), nil
	}
}

func parseAuthHeaders(text string) ([]string, error) {
	names := splitList(text)
	if len(names) > maxAuthHeaders {
		return nil, fmt.Errorf("must list at most %d headers", maxAuthHeaders)
	}
	for i, name := range names {
		if !httpguts.ValidHeaderFieldName(name) || strings.ContainsAny(name, "$*") {
			return nil, errors.New("must be a list of header names, separated by commas")
		}

		names[i] = http.CanonicalHeaderKey(name)
		switch names[i] {
		case "Host", "Connection", "Content-Length", "Keep-Alive", "Te", "Trailer", "Transfer-Encoding", "Upgrade":
			return nil, fmt.Errorf("must not list %s, which the router controls", names[i])
		}
	}
	return names, nil
}

// isRedundantSnippet reports whether an auth-snippet only sets headers to the values that the router
// sends anyway. The manuals of Authentik and Authelia recommend such snippets.
func isRedundantSnippet(snippet string) bool {
	for statement := range strings.SplitSeq(snippet, ";") {
		words := strings.Fields(statement)
		if len(words) == 0 {
			continue
		}
		if len(words) != 3 || words[0] != "proxy_set_header" {
			return false
		}
		switch strings.ToLower(words[1]) + " " + strings.Trim(words[2], `"`) {
		case "x-forwarded-host $http_host", "x-forwarded-host $host", "x-forwarded-proto $scheme", "x-forwarded-for $remote_addr",
			"x-forwarded-method $request_method", "x-forwarded-uri $request_uri", "x-real-ip $remote_addr",
			"x-original-method $request_method", "x-original-uri $request_uri", "x-original-url $scheme://$http_host$request_uri":
		default:
			return false
		}
	}
	return true
}
