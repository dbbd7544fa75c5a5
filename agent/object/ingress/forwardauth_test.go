package ingress

import (
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/skein-dev/skein/internal/network/route"
)

func TestForwardAuthSetups(t *testing.T) {
	t.Parallel()
	const back = "$scheme://$http_host$escaped_request_uri"
	for name, tt := range map[string]struct {
		url   string
		other []string
		want  route.ForwardAuth
	}{
		"oauth2-proxy": {
			"https://$host/oauth2/auth",
			[]string{"auth-signin=https://$host/oauth2/start?rd=$escaped_request_uri"},
			route.ForwardAuth{SignIn: "https://$host/oauth2/start?rd=$escaped_request_uri"},
		},
		"Authelia": {
			"http://authelia.sso.svc.cluster.local/api/authz/auth-request",
			[]string{"auth-method=GET", "auth-signin=https://auth.test?rm=$request_method", "auth-response-headers=remote-user, Remote-Groups"},
			route.ForwardAuth{
				Target: route.Target{Namespace: "sso", Service: "authelia", Port: "80"}, Method: "GET",
				SignIn: "https://auth.test?rm=$request_method&rd=" + back, ResponseHeaders: []string{"Remote-User", "Remote-Groups"},
			},
		},
		"Authentik": {
			"http://outpost.sso.svc:9000/outpost.goauthentik.io/auth/nginx",
			[]string{"auth-snippet=proxy_set_header X-Forwarded-Host $http_host;\n", "auth-response-headers=Set-Cookie,X-authentik-uid"},
			route.ForwardAuth{Target: route.Target{Namespace: "sso", Service: "outpost", Port: "9000"}, ResponseHeaders: []string{"Set-Cookie", "X-Authentik-Uid"}},
		},
		"own namespace": {
			"http://login:4180/auth",
			[]string{"auth-signin=/start", "auth-signin-redirect-param=next", "auth-always-set-cookie=true"},
			route.ForwardAuth{Target: route.Target{Namespace: "shop", Service: "login", Port: "4180"}, SignIn: "/start?next=" + back, AlwaysSetCookie: true},
		},
		"host": {"https://sso.test/auth", nil, route.ForwardAuth{Target: route.Target{Namespace: "shop", Service: "@sso.test", Port: "443"}}},
	} {
		s := ParseAnnotations("shop", annotations(append(tt.other, "auth-url="+tt.url)...))
		tt.want.URL = tt.url
		if diff := cmp.Diff(&Settings{Options: route.Options{RedirectToHTTPS: true, ForwardAuth: &tt.want}}, s, cmpopts.EquateEmpty()); diff != "" || !s.Restricted() {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestInvalidForwardAuth(t *testing.T) {
	t.Parallel()
	check := func(pairs ...string) {
		if s := ParseAnnotations("shop", annotations(pairs...)); len(s.Errors) != 1 {
			t.Errorf("%q: got errors %v, want one", pairs, s.Errors)
		}
	}
	for _, url := range []string{
		"http://127.0.0.1:7373/", "http://localhost/", "http://a.localhost/", "http://169.254.169.254/", "http://0.0.0.0/", "http://[::1]/",
		"http://$host:7373/", "$scheme://sso.test/", "https://sso.test/$request_uri", "http://10-64-0-1.a.pod.cluster.local/",
		"http://pod.login.a.svc/", "http://login.svc/", "http://log_in/",
	} {
		check("auth-url=" + url)
	}
	for _, pair := range []string{
		"auth-snippet=return 200;", "auth-snippet=proxy_set_header X-Forwarded-Host $http_host; proxy_set_header X-Group admins;",
		"auth-proxy-set-headers=headers", "auth-method=CONNECT", "auth-response-headers=Content-Length", "auth-response-headers=X-User-*",
		"auth-signin=javascript:alert(1)", "auth-request-redirect=$uri", "auth-signin-redirect-param=a&b",
	} {
		check("auth-url=/auth", pair)
	}
	check("auth-signin=/start")
	check("auth-url=", "auth-response-headers=X-User")
}
