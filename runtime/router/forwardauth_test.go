package router

import (
	"crypto/x509"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/skein-dev/skein/internal/network/route"
)

var ssoTarget = route.Target{Namespace: "ns", Service: "sso", Port: "80"}

// sso responds with the status in the request's cookie "status", or with 401. It reports the
// request's headers in its own, with the prefix "Saw-".
func sso(w http.ResponseWriter, r *http.Request) {
	for name, values := range r.Header {
		w.Header()["Saw-"+name] = values
	}
	body, _ := io.ReadAll(r.Body)
	w.Header().Set("Saw-Line", r.Method+" "+r.Host+r.RequestURI+string(body))
	w.Header().Set("X-User", "alice")
	w.Header().Set("WWW-Authenticate", "Bearer")
	w.Header()["Set-Cookie"] = []string{"a=1", "b=2"}
	status := http.StatusUnauthorized
	if c, err := r.Cookie("status"); err == nil {
		status, _ = strconv.Atoi(c.Value)
	}
	w.WriteHeader(status)
}

const loggedIn = "Cookie: status=202"

// protect puts an echoing application behind the authentication service ns/sso.
func (f *fixture) protect(a route.ForwardAuth, service Backend) {
	if a.URL == "" {
		a.URL = "http://sso/auth?to=$request_uri"
		a.Target = ssoTarget
	}
	f.expose(route.Options{ForwardAuth: &a}, f.pod(echo("app")))
	f.apply(Update{Backends: map[string]*Backend{a.Target.Backend(): &service}})
}

func at(endpoints ...netip.AddrPort) Backend { return Backend{Endpoints: endpoints} }

func (f *fixture) wantAuthFailure(text string) {
	f.t.Helper()
	if got := f.Stats().AuthFailures; text == "" && len(got) > 0 || text != "" && (len(got) == 0 || !strings.Contains(got[0].Error, text)) {
		f.t.Errorf("got failures %+v, want %q", got, text)
	}
}

func TestForwardAuthVerdicts(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		service := at(f.pod(sso))
		f.protect(route.ForwardAuth{ResponseHeaders: []string{"X-User"}}, service)
		f.want(f.get("/"), 401, "Www-Authenticate: Bearer", "Set-Cookie: ", "X-User: ")
		f.want(f.get("/", "Cookie: status=403"), 403)
		for _, status := range []string{"302", "304", "404", "500"} {
			f.want(f.get("/", "Cookie: status="+status), 503, "Set-Cookie: ")
			f.wantAuthFailure("status " + status)
		}
		if n := f.Stats().Backends[web].Requests; n != 0 {
			t.Errorf("the application got %d requests, want none", n)
		}
		r := f.do("POST", "/", strings.NewReader("order"), loggedIn)
		f.want(r, 200, "Got-X-User: alice", "Set-Cookie: a=1|b=2", "Got-Saw-Line: ")
		if r.body != "order" {
			t.Errorf("the application got the body %q, want order", r.body)
		}
		f.wantAuthFailure("")

		f.protect(route.ForwardAuth{SignIn: "https://$host/start?rd=$scheme://$http_host$escaped_request_uri", AlwaysSetCookie: true}, service)
		f.want(f.get("/a?b=1&c"), 302, "Location: https://site.test/start?rd=http://site.test%2Fa%3Fb%3D1%26c", "Set-Cookie: a=1|b=2")
		f.want(f.get("/", "Cookie: status=403"), 403, "Set-Cookie: a=1|b=2")
		f.want(f.get("/", "Connection: Upgrade", "Upgrade: websocket"), 302)
		grpc := func(headers ...string) reply {
			return readReply(f.newClient(true).RoundTrip(newRequest("POST", "/a.B/C", nil, append(headers, "Content-Type: application/grpc")...)))
		}
		f.want(grpc(), 401)
		f.want(grpc(loggedIn), 200, "Pod: app")

		f.apply(Update{Challenges: map[string]*Challenge{site: {Token: "t", KeyAuthorization: "t.key"}}})
		f.want(f.get("/.well-known/acme-challenge/t"), 200)
		f.want(f.get("/.well-known/acme-challenge/other"), 302)
	})
}

func TestForwardAuthHeadersCannotBeForged(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		want := []string{
			"Line: GET sso/auth?to=%2Fa%3Fb%3D1%26to%3Dx", "X-Original-Url: http://site.test:8080/a?b=1&to=x", "X-Original-Method: POST",
			"X-Forwarded-Host: site.test:8080", "X-Forwarded-Proto: http", "X-Forwarded-Uri: /a?b=1&to=x", "X-Forwarded-Method: POST",
			"X-Auth-Request-Redirect: /a?b=1&to=x", "Cookie: status=202", "Authorization: Bearer t", "X-Forwarded-Prefix: ",
			"X-Original-Host: ", "X_original_url: ", "X.original.url: ", "X-Role: ", "X-Private: ", "Content-Length: ", "Forwarded: ",
		}
		copied := []string{"X-User", "X-Role", "Authorization"}
		for i := range want {
			name, _, _ := strings.Cut(want[i], ":")
			copied = append(copied, "Saw-"+name)
			want[i] = "Got-Saw-" + want[i]
		}
		f.protect(route.ForwardAuth{ResponseHeaders: copied}, at(f.pod(sso)))
		f.apply(Update{Settings: &Settings{UnderscoresInHeaders: true}})
		request := "POST /a?b=1&to=x HTTP/1.1\r\nHost: SITE.test.:8080\r\nContent-Length: 1\r\nAuthorization: Bearer t\r\n" + loggedIn + "\r\n" +
			"Connection: X-User, X-Original-URL, X-Private\r\n"
		for _, name := range strings.Fields("x-user X_User X.User X-ROLE X_Role x.role X-Private X-Original-URL X_Original_URL X.Original.URL X-Original-Host " +
			"X-Original-Method X-Forwarded-Host X-Forwarded-Proto X-Forwarded-Uri X-Forwarded-Method X-Forwarded-Prefix X-Auth-Request-Redirect Forwarded") {
			request += name + ": forged\r\n"
		}
		r := f.open(request + "\r\nx").reply()
		f.want(r, 200, append(want, "Got-X-User: alice", "Got-Authorization: ")...)
		for name, values := range r.Header {
			if strings.Contains(strings.Join(values, ""), "forged") {
				t.Errorf("%s = %q, want the client's value to be removed", name, values)
			}
		}
		f.want(f.open("GET / HTTP/1.1\r\nHost: site.test:x.public.test\r\n"+loggedIn+"\r\n\r\n").reply(), 400)
	})
}

// A CDN passes on the headers that it does not set itself.
func TestForwardAuthBehindTrustedProxy(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.protect(route.ForwardAuth{ResponseHeaders: []string{"X-Forwarded-User", "Saw-X-Forwarded-Host", "Saw-X-Forwarded-For", "Saw-X-Original-Url"}}, at(f.pod(sso)))
	f.apply(Update{Settings: &Settings{TrustedProxies: prefixes("127.0.0.0/8")}})
	r := f.get("/", loggedIn, "X-Forwarded-For: 192.0.2.9", "X-Forwarded-Proto: https", "X-Forwarded-Host: public.test", "X-Forwarded-User: root")
	f.want(r, 200, "Got-X-Forwarded-User: ", "Got-Saw-X-Forwarded-Host: site.test", "Got-Saw-X-Forwarded-For: 192.0.2.9", "Got-Saw-X-Original-Url: https://site.test/")
}

func TestForwardAuthFailsClosed(t *testing.T) {
	var woken atomic.Int32
	inVirtualTime(t, Config{OnWait: func(string) { woken.Add(1) }}, func(t *testing.T, f *fixture) {
		closed := f.listen()
		closed.Close()
		for text, service := range map[string]Backend{
			"no ready endpoints":      {},
			"connection refused":      at(addrOf(closed)),
			"did not respond within":  at(f.pod(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })),
			"malformed HTTP":          at(f.rawPod(func(c *wire, _ string) { c.send("200 OK\r\n\r\n") })),
			"responded with status 1": at(f.rawPod(func(c *wire, _ string) { c.send("HTTP/1.1 101 Switching Protocols\r\n\r\n") })),
		} {
			f.protect(route.ForwardAuth{}, service)
			f.setBackend(Backend{Wakeable: true})
			f.want(f.get("/", loggedIn), 503)
			f.wantAuthFailure(text)
		}
		f.protect(route.ForwardAuth{}, at(f.pod(sso)))
		f.setBackend(Backend{Wakeable: true})
		f.wantAuthFailure("")
		f.want(f.get("/"), 401)
		f.want(f.get("/", loggedIn, "X-Sent-From: "+sentFrom), 508)
		if stats := f.Stats().Backends[web]; woken.Load() != 0 || stats.Requests != 0 {
			t.Errorf("the sleeping application got %d wake-ups and %d requests, want none", woken.Load(), stats.Requests)
		}
		f.protect(route.ForwardAuth{URL: "http://sso/$unknown"}, Backend{})
		f.want(f.get("/", loggedIn), 503)
	})
}

func TestForwardAuthThroughOwnHost(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		auth := route.Options{ForwardAuth: &route.ForwardAuth{URL: "https://$host/oauth2/auth"}}
		f.apply(Update{Backends: map[string]*Backend{web: new(at(f.pod(echo("app")))), ssoTarget.Backend(): new(at(f.pod(sso)))}})
		admin, public := newRule(route.Prefix, "/admin", "web", auth), newRule(route.Prefix, "/", "web", route.Options{})
		f.setRules(admin, public, newRule(route.Prefix, "/oauth2", "sso", route.Options{ForceHTTPS: true}))
		f.want(f.get("/admin"), 401)
		f.want(f.get("/admin", loggedIn), 200, "Pod: app")
		f.want(f.get("/x/..;/admin"), 400)
		for text, rules := range map[string][]route.Rule{
			"no rule":                        {admin},
			"rule for all other paths":       {admin, public}, // the application would respond with 200
			"requires authentication itself": {admin, newRule(route.Prefix, "/oauth2", "sso", auth)},
		} {
			f.setRules(rules...)
			f.wantAuthFailure(text)
			f.want(f.get("/admin", loggedIn), 503)
		}
	})
}

func TestForwardAuthThroughOtherHost(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		target := route.Target{Namespace: "ns", Service: route.OutsideHost("sso.test"), Port: "80"}
		resolve := func(o Outside, endpoints ...netip.AddrPort) {
			f.apply(Update{Backends: map[string]*Backend{target.Backend(): {Outside: &o, Endpoints: endpoints}}})
		}
		serve := func(host, namespace string) { // with a backend that admits everyone
			r := newRule(route.Prefix, "/", "web", route.Options{})
			r.Namespace = namespace
			f.apply(Update{Hosts: map[string]*Host{host: {Rules: []route.Rule{r}}}, Backends: map[string]*Backend{namespace + "/web:80": new(at(f.pod(echo("app"))))}})
		}
		f.protect(route.ForwardAuth{URL: "http://sso.test/auth", Target: target}, Backend{Outside: &Outside{Problem: "no such host"}})
		serve("*.test", "ns")
		serve(route.AnyHost, "ns")
		f.want(f.get("/"), 503)
		f.wantAuthFailure("no such host")

		serve("sso.test", "other")
		f.want(f.get("/"), 200)
		resolve(Outside{Pending: true})
		waiting := make(chan reply)
		go func() { waiting <- f.get("/") }()
		synctest.Wait()
		resolve(Outside{Elsewhere: true}, f.pod(sso))
		f.want(<-waiting, 401) // the other namespace does not replace the real service

		serve("sso.test", "ns")
		f.want(f.get("/"), 200)
	})
}

func TestForwardAuthVerifiesOutsideHosts(t *testing.T) {
	t.Parallel()
	service := httptest.NewTLSServer(http.HandlerFunc(sso))
	defer service.Close()
	roots := x509.NewCertPool()
	roots.AddCert(service.Certificate())
	f := newFixture(t, Config{RootCAs: func() *x509.CertPool { return roots }})
	for name, status := range map[string]int{"example.com": 200, "sso.test": 503} {
		target := route.Target{Namespace: "ns", Service: route.OutsideHost(name), Port: "443"}
		f.protect(route.ForwardAuth{URL: "https://" + name, Target: target},
			Backend{Endpoints: []netip.AddrPort{addrOf(service.Listener)}, Outside: &Outside{Name: name, Elsewhere: true}})
		f.want(f.get("/", loggedIn), status)
	}
}
