package ingress

import (
	"encoding/json"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/internal/network/route"
)

// annotations parses "key=value" pairs. A key without a prefix gets NginxPrefix.
func annotations(pairs ...string) map[string]string {
	out := map[string]string{}
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		if !strings.ContainsAny(key, "/.") {
			key = NginxPrefix + key
		}
		out[key] = value
	}
	return out
}

func TestParseAnnotations(t *testing.T) {
	t.Parallel()
	got := ParseAnnotations("shop", annotations(
		"proxy-body-size=8m", "proxy-connect-timeout=3", "proxy-read-timeout=3600", "proxy-send-timeout=90s",
		"backend-protocol=grpc", "upstream-vhost=internal:8080", "x-forwarded-prefix=/app", "app-root=/start",
		"ssl-redirect=false", "force-ssl-redirect=true", "use-regex=true", "rewrite-target=/${2}x", "from-to-www-redirect=true",
		"whitelist-source-range=10.0.0.9/24,\n 192.0.2.1", "denylist-source-range=::ffff:10.0.0.0/126", "server-alias=A.test, b.test",
		"permanent-redirect=https://example.com/$request_uri", "permanent-redirect-code=308",
		"affinity=cookie", "affinity-mode=persistent", "session-cookie-expires=60", "session-cookie-samesite=lax",
		"enable-cors=true", "cors-allow-origin=https://*.example.com, http://a.test:81", "cors-allow-headers=X-A", "cors-max-age=600",
		"auth-type=basic", "auth-secret=shop/users", "auth-secret-type=auth-map", "auth-realm=Staff only",
	))
	want := &Settings{UseRegex: true, WWW: true, Aliases: []string{"a.test", "b.test"}, Options: route.Options{
		MaxBodyBytes: 8 << 20, ConnectTimeout: 3 * time.Second, ReadTimeout: time.Hour, SendTimeout: 90 * time.Second,
		Protocol: route.H2C, UpstreamHost: "internal:8080", ForwardedPrefix: "/app", AppRoot: "/start", ForceHTTPS: true, Rewrite: "/$2x",
		AllowFrom: []netip.Prefix{netip.MustParsePrefix("10.0.0.0/24"), netip.MustParsePrefix("192.0.2.1/32")},
		DenyFrom:  []netip.Prefix{netip.MustParsePrefix("10.0.0.0/30")},
		Redirect:  &route.Redirect{URL: "https://example.com", Code: 308, KeepURI: true},
		Affinity:  &route.Affinity{Cookie: "INGRESSCOOKIE", MaxAge: time.Minute, SameSite: "Lax"},
		CORS: &route.CORS{
			Origins: []string{"https://*.example.com", "http://a.test:81"}, Methods: "GET, PUT, POST, DELETE, PATCH, OPTIONS",
			Headers: "X-A", Credentials: true, MaxAge: 10 * time.Minute,
		},
		BasicAuth: &route.BasicAuth{Secret: "shop/users", Map: true, Realm: "Staff only"},
	}}
	if diff := cmp.Diff(want, got, cmpopts.EquateComparable(netip.Prefix{})); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

var (
	rejectedAnnotations = []string{
		"configuration-snippet=deny all;", "server-snippet=x", "auth-proxy-set-headers=headers", "auth-tls-secret=a/ca", "limit-rps=5",
		"global-rate-limit=5", "enable-modsecurity=true", "enable-owasp-core-rules=true", "canary=true", "ssl-passthrough=true",
		"proxy-ssl-verify=on", "whitelist-source-ranges=10.0.0.0/8", "nginx.ingress.kubernets.io/auth-type=basic",
		"ingress.kubernetes.io/whitelist-source-range=10.0.0.0/8", "traefik.ingress.kubernetes.io/router.middlewares=a@file",
		"traefik.ingress.kubernetes.io/router.entrypoints=vpn", "traefik.ingress.kubernetes.io/router.tls.options=mtls",
		"traefik.frontend.whiteList.sourceRange=10.0.0.0/8", "haproxy.org/allow-list=10.0.0.0/8", "haproxy-ingress.github.io/auth-url=x",
		"haproxy.router.openshift.io/ip_whitelist=10.0.0.1", "konghq.com/plugins=key-auth", "projectcontour.io/ip-allow-policy=x",
		"nginx.org/server-snippets=x", "nginx.org/basic-auth-secret=x", "nginx.com/jwt-key=x", "alb.ingress.kubernetes.io/scheme=internal",
		"alb.ingress.kubernetes.io/inbound-cidrs=10.0.0.0/8", "alb.ingress.kubernetes.io/auth-type=oidc", "ingress.pomerium.io/policy=x",

		"auth-type=digest", "auth-type=basic", "auth-secret=users", "auth-secret=other/users", "whitelist-source-range=10.0.0.0/33",
		"allowlist-source-range=,", "proxy-body-size=lots", "proxy-body-size=9999999999999g", "proxy-read-timeout=-1", "ssl-redirect=maybe",
		"backend-protocol=FCGI", "rewrite-target=/$uri", "upstream-vhost=a\r\nX-Admin: 1", "permanent-redirect=javascript:alert(1)",
		"app-root=//evil.test", "server-alias=~^a", "affinity=ip",
	}
	ignoredAnnotations = []string{
		"proxy-buffer-size=16k", "proxy-buffering=on", "load-balance=ewma", "rewrite-traget=/", "canary=false", "canary-weight=10",
		"enable-modsecurity=false", "cors-allow-origin=*", "session-cookie-name=a", "auth-realm=x", "whitelist-source-range=",
		"permanent-redirect-code=308", "satisfy=any", "nginx.org/client-max-body-size=1m", "alb.ingress.kubernetes.io/scheme=internet-facing",
		"traefik.ingress.kubernetes.io/router.entrypoints=web,websecure", "haproxy.org/cors-allow-origin=*",
		"cert-manager.io/private-key-algorithm=RSA", "kubernetes.io/ingress.global-static-ip-name=a",
	}
)

func TestAnnotationVerdicts(t *testing.T) {
	t.Parallel()
	check := func(pairs []string, errors, warnings int) {
		for _, pair := range pairs {
			if s := ParseAnnotations("shop", annotations(pair)); len(s.Errors) != errors || len(s.Warnings) != warnings {
				t.Errorf("%s: errors %v and warnings %v, want %d and %d", pair, s.Errors, s.Warnings, errors, warnings)
			}
		}
	}
	check(rejectedAnnotations, 1, 0)
	check(ignoredAnnotations, 0, 1)
	check([]string{
		"proxy-body-size=0", "proxy-body-size=", "proxy-request-buffering=off", "kubernetes.io/ingress.class=nginx",
		"cert-manager.io/cluster-issuer=x", "meta.helm.sh/release-name=auth", "argocd.argoproj.io/sync-wave=1", "skein.dev/tls=auto",
	}, 0, 0)
}

func TestRepeatedAnnotations(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		ours, other      string
		errors, warnings int
	}{
		{"proxy-body-size=0", "proxy-body-size=0", 0, 0},
		{"proxy-body-size=0", "proxy-body-size=1m", 0, 1},
		{"whitelist-source-range=10.0.0.0/8", "whitelist-source-range=10.0.0.0/8", 0, 0},
		{"whitelist-source-range=10.0.0.0/8", "whitelist-source-range=10.0.0.0/24", 1, 0},
		{"limit-rps=5", "limit-rps=5", 2, 0},
	} {
		s := ParseAnnotations("shop", annotations(tt.ours, "ingress.kubernetes.io/"+tt.other))
		if len(s.Errors) != tt.errors || len(s.Warnings) != tt.warnings {
			t.Errorf("%+v: got errors %v and warnings %v", tt, s.Errors, s.Warnings)
		}
	}
}

func TestHTTPSOnlyAnnotations(t *testing.T) {
	t.Parallel()
	for _, pair := range []string{
		"kubernetes.io/ingress.allow-http=false", "traefik.ingress.kubernetes.io/router.entrypoints=websecure", "konghq.com/protocols=https",
	} {
		if s := ParseAnnotations("shop", annotations(pair)); !s.Options.ForceHTTPS || len(s.Errors) > 0 {
			t.Errorf("%s: ForceHTTPS = %v with errors %v, want true and no errors", pair, s.Options.ForceHTTPS, s.Errors)
		}
	}
}

func FuzzParseAnnotations(f *testing.F) {
	for _, pair := range slices.Concat(rejectedAnnotations, ignoredAnnotations) {
		f.Add(pair, "")
	}
	f.Add("auth-type=basic", "auth-secret=shop/users")
	f.Add("enable-cors=true", "cors-allow-origin=https://*.a.test")
	f.Add("affinity=cookie", "session-cookie-path=/a")
	f.Add("rewrite-target=https://a.test$request_uri", "temporal-redirect=http://b.test")
	f.Fuzz(func(t *testing.T, first, second string) {
		in := annotations(first, second)
		s := ParseAnnotations("shop", in)
		if again := ParseAnnotations("shop", in); !reflect.DeepEqual(s, again) {
			t.Fatalf("results differ: %+v and %+v", s, again)
		}
		body, err := json.Marshal(s.Options)
		if err != nil {
			t.Fatal(err)
		}
		var tree any
		if err := json.Unmarshal(body, &tree); err != nil || hasControl(tree) {
			t.Fatalf("options %s are not valid JSON or contain control characters (error: %v)", body, err)
		}
		o := &s.Options
		if o.BasicAuth != nil && (!strings.HasPrefix(o.BasicAuth.Secret, "shop/") || strings.Count(o.BasicAuth.Secret, "/") != 1) {
			t.Errorf("Secret %q is not in the namespace", o.BasicAuth.Secret)
		}
		if o.MaxBodyBytes < 0 || o.ReadTimeout < 0 || o.SendTimeout < 0 || o.ConnectTimeout < 0 {
			t.Errorf("negative limit in %s", body)
		}
		for name, inEffect := range map[string]bool{
			"auth-type": o.BasicAuth != nil, "auth-secret": o.BasicAuth != nil, "whitelist-source-range": len(o.AllowFrom) > 0,
			"allowlist-source-range": len(o.AllowFrom) > 0, "denylist-source-range": len(o.DenyFrom) > 0,
		} {
			if strings.TrimSpace(in[NginxPrefix+name]) != "" && !inEffect && len(s.Errors) == 0 {
				t.Errorf("%s was dropped without an error", name)
			}
		}
		for _, p := range slices.Concat(s.Errors, s.Warnings) {
			if p == (schema.Problem{}) || hasControl(p.Path+p.Msg+p.Hint) {
				t.Errorf("unsafe message %q", p)
			}
		}
	})
}

// hasControl reports whether any string in a JSON value contains a control character.
func hasControl(value any) bool {
	switch v := value.(type) {
	case string:
		return strings.ContainsFunc(v, unicode.IsControl)
	case []any:
		return slices.ContainsFunc(v, hasControl)
	case map[string]any:
		for _, child := range v {
			if hasControl(child) {
				return true
			}
		}
	}
	return false
}
