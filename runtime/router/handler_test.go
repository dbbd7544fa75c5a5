package router

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/skein-dev/skein/internal/network/route"
)

// TestConformance covers the routing that Kubernetes' Ingress conformance suite requires.
func TestConformance(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	u := Update{Hosts: map[string]*Host{}, Backends: map[string]*Backend{}, Secrets: map[string]*Secret{"ns/tls": newCertificate("shop.test")}}
	add := func(host string, typ route.PathType, path, service string) {
		if u.Hosts[host] == nil {
			u.Hosts[host] = &Host{}
		}
		r := newRule(typ, path, service, route.Options{})
		u.Hosts[host].Rules = append(u.Hosts[host].Rules, r)
		u.Backends[r.Backend()] = &Backend{Endpoints: []netip.AddrPort{f.pod(echo(service))}}
	}
	add("exact", route.Exact, "/cart", "cart")
	add("exact", route.Exact, "/dir/", "dir")
	add("prefix", route.Prefix, "/docs", "docs")
	add("prefix", route.Prefix, "/docs/api", "api")
	add("prefix", route.Prefix, "/img/big/", "img")
	add("both", route.Prefix, "/cart", "tree")
	add("both", route.Exact, "/cart", "leaf")
	add("*.apps.test", route.Prefix, "/", "wildcard")
	add("shop.test", route.Prefix, "/", "shop")
	u.Hosts["shop.test"].Certificate = "ns/tls"
	f.apply(u)

	for url, pod := range map[string]string{
		"exact/cart": "cart", "exact/cart/": "", "exact/CART": "", "exact/other": "", "exact/dir": "", "exact/dir/": "dir",
		"prefix/docs": "docs", "prefix/docs/": "docs", "prefix/DOCS": "", "prefix/docs/x": "docs", "prefix/docsx": "",
		"prefix/docs/api": "api", "prefix/docs/api/x": "api", "prefix/img/big": "img", "prefix/img/big/": "img",
		"both/cart": "leaf", "both/cart/": "tree",
		"a.apps.test/": "wildcard", "b.a.apps.test/": "", "apps.test/": "", "shop.test/": "shop", "other.test/": "",
	} {
		r := f.get("http://" + url)
		host, _, _ := strings.Cut(url, "/")
		if pod != "" {
			f.want(r, 200, "Pod: "+pod, "Got-Host: "+host)
		} else if r.status != 404 || r.body != "Not Found\n" || r.Get("Server") != "" {
			t.Errorf("%s: got %+v, want a plain 404", url, r)
		}
	}
	f.want(f.get("https://shop.test/"), 200, "Pod: shop", "Got-Host: shop.test", "Got-X-Forwarded-Proto: https")

	var pods []netip.AddrPort
	for i := range 10 {
		pods = append(pods, f.pod(echo(fmt.Sprint(i))))
	}
	f.apply(Update{
		Hosts:    map[string]*Host{route.AnyHost: {Rules: []route.Rule{newRule(route.Default, "", "web", route.Options{})}}},
		Backends: map[string]*Backend{web: {Endpoints: pods}},
	})
	seen := map[string]bool{}
	for _, method := range []string{"GET", "POST", "PUT", "DELETE", "PATCH"} {
		for _, host := range []string{"unknown.test", "192.0.2.1"} {
			r := f.do(method, "http://"+host+"/a", strings.NewReader("text"))
			f.want(r, 200, "Got-Line: "+method+" HTTP/1.1", "Got-Target: /a", "Got-User-Agent: Go-http-client/1.1",
				"Content-Length: 4", "Content-Type: text/plain; charset=utf-8", "Server: skein", "Got-Accept-Encoding: ")
			seen[r.Get("Pod")] = r.Get("Date") != ""
		}
	}
	for i := range pods {
		if !seen[fmt.Sprint(i)] {
			t.Errorf("Pod %d got no request, or its response had no Date", i)
		}
	}
	f.want(f.get("http://exact/other"), 404) // AnyHost rules do not apply to a configured host
}

func TestTargetIsUnchanged(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	pod := f.pod(echo("a"))
	for _, protocol := range []route.Protocol{route.HTTP, route.H2C} {
		f.expose(route.Options{Protocol: protocol}, pod)
		for _, target := range []string{
			"/q/%2F/jobs", "/a%2fb", "/x//y", "//x/%2F", "/room/%23x", "/p?", "/a/../b/.", "/%41", "/a|b/%2F/{é}", "/?a=1;b=%zz&&", "/a?b?c",
		} {
			f.want(f.open(rawGet(target)).reply(), 200, "Got-Target: "+target)
		}
		f.want(f.open(rawGet("http://"+site+"/a%2Fb?c")).reply(), 200, "Got-Target: /a%2Fb?c")
		f.want(f.open(rawGet("//a|b%2F")).reply(), 200, "Got-Target: //a%7Cb%2F")
	}
}

func TestRestrictedPathCannotBeBypassed(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.expose(route.Options{}, f.pod(echo("a")))
	f.setRules(newRule(route.Prefix, "/", "web", route.Options{}),
		newRule(route.Prefix, "/other", "other", route.Options{AllowFrom: prefixes("10.0.0.0/8")}),
		newRule(route.Prefix, "/admin", "web", route.Options{AllowFrom: prefixes("10.0.0.0/8")}))
	for target, status := range map[string]int{
		"/admin": 403, "//admin": 403, "/%61dmin/": 403, "/x/../admin": 403, "/x/%2e%2e%2fadmin": 403, "http://" + site + "/admin": 403,
		"/admin#": 400, "/admin;x": 400, "/x/..;/admin": 400, `/x\..\admin`: 400, "/%zz": 400, "/administration": 200, "/x;id=1": 200,
		"a:/x://y/admin": 400, "a:b://y/admin": 400, "HTTP://" + site + "/x": 200,
		"/admin/../x": 400, "/admin/a%2f..%2f..%2fx": 400, "/admin/..": 400, "/y/../x": 200, "/other/../x": 200,
	} {
		if r := f.open(rawGet(target)).reply(); r.status != status {
			t.Errorf("%s: got status %d, want %d", target, r.status, status)
		}
	}
}

func TestRewrite(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.expose(route.Options{}, f.pod(echo("a")))
	for _, tt := range []struct{ path, rewrite, target, want string }{
		{"/api(/|$)(.*)", "/$2", "/api", "/"},
		{"/api(/|$)(.*)", "/$2", "/api/a%2Fb//c?x=%zz", "/a%2Fb//c?x=%zz"},
		{"/api(/|$)(.*)", "/$2", "/%61pi/a%3Fb%20%0D%0A%25", "/a%3Fb%20%0D%0A%25"},
		{"/api(/|$)(.*)", "/v1/$2", "/api/../api/x", "/v1/x"},
		{"/api/(.*)", "/index.php?p=$1$9", "/api/a&admin=1?x", "/index.php?p=a%26admin%3D1&x"},
		{"/old", "/new", "/old/x?", "/new?"},
		{"/api(.*)", "/v1/$1", "/api../secret", ""},
	} {
		f.setRules(newRule(route.Regexp, tt.path, "web", route.Options{Rewrite: tt.rewrite}))
		if r := f.open(rawGet(tt.target)).reply(); r.Get("Got-Target") != tt.want || tt.want == "" && r.status != 400 {
			t.Errorf("%+v: got status %d and target %q, want the listed target, or 400 if it is empty", tt, r.status, r.Get("Got-Target"))
		}
	}
}

func FuzzTarget(f *testing.F) {
	f.Add("/api/a%2Fb?x", "/v1/$1?q=$1")
	f.Add("//api/|", "")
	f.Add("a:/b://c/d", "")
	f.Add("http://h/api/%2e%2e", "$1")
	f.Fuzz(func(t *testing.T, uri, template string) {
		in, err := http.ReadRequest(newReader("GET " + uri + " HTTP/1.1\r\n\r\n"))
		if err != nil {
			return
		}
		target, ok := parseTarget(in.RequestURI)
		r := rule{Rule: &route.Rule{Options: route.Options{Rewrite: template}}, groups: must(route.Compile("/api(.*)"))}
		if target, valid := r.rewrite(target, in.URL.Path); ok && valid {
			sent := target.url().RequestURI()
			out, err := http.ReadRequest(newReader("GET " + sent + " HTTP/1.1\r\n\r\n"))
			if err != nil || out.RequestURI != sent || sent[0] != '/' {
				t.Fatalf("sent the invalid target %q: %v", sent, err)
			}
			if template == "" && out.URL.Path != cmp.Or(in.URL.Path, "/") {
				t.Errorf("matched %q, but sent %q", in.URL.Path, out.URL.Path)
			}
		}
	})
}

func TestForwardedHeaders(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.expose(route.Options{}, f.pod(echo("a")))
	forged := []string{
		"X-Forwarded-For: 1.1.1.1, 203.0.113.7", "X-Forwarded-For: 10.0.0.1", "X-Forwarded-Proto: https", "X-Forwarded-Host: cdn.test",
		"X-Real-Ip: 1.1.1.1", "X_Forwarded_For: 1.1.1.1", "Forwarded: for=1.1.1.1", "X-Forwarded-User: root", "Proxy: x", "Connection: X-Real-Ip",
	}
	f.want(f.get("/", forged...), 200, "Got-X-Forwarded-For: 127.0.0.1", "Got-X-Real-Ip: 127.0.0.1", "Got-X-Forwarded-Proto: http",
		"Got-X-Forwarded-Host: "+site, "Got-X-Forwarded-Port: 80",
		"Got-X_Forwarded_For: ", "Got-Forwarded: ", "Got-X-Forwarded-User: ", "Got-Proxy: ")

	f.apply(Update{Settings: &Settings{TrustedProxies: prefixes("127.0.0.0/8", "10.0.0.0/8")}})
	f.want(f.get("/", forged...), 200, "Got-X-Forwarded-For: 203.0.113.7", "Got-X-Real-Ip: 203.0.113.7", "Got-X-Forwarded-Proto: https",
		"Got-X-Forwarded-Host: cdn.test", "Got-X-Forwarded-Port: 443", "Got-X-Forwarded-User: root")
	f.want(f.get("/", "X-Forwarded-For: 1.1.1.1, junk"), 200, "Got-X-Real-Ip: 127.0.0.1")

	f.setRules(newRule(route.Prefix, "/", "web", route.Options{
		UpstreamHost: "inner", ForwardedPrefix: "/app", AllowFrom: prefixes("203.0.113.0/24"), DenyFrom: prefixes("203.0.113.9/32"),
	}))
	f.want(f.get("/", "X-Forwarded-For: 203.0.113.7"), 200, "Got-Host: inner", "Got-X-Forwarded-Host: "+site, "Got-X-Forwarded-Prefix: /app")
	f.want(f.get("/", "X-Forwarded-For: 203.0.113.9"), 403)
	f.want(f.get("/", "X-Forwarded-For: 203.0.113.7, 1.1.1.1"), 403)
}

func TestProxyProtocol(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.expose(route.Options{}, f.pod(echo("a")))
	const header = "PROXY TCP4 203.0.113.7 192.0.2.1 1234 80\r\n"
	f.apply(Update{Settings: &Settings{ProxyProtocol: prefixes("10.0.0.0/8")}})
	f.want(f.open(header+rawGet("/")).reply(), 400)
	f.want(f.get("/"), 200)

	f.apply(Update{Settings: &Settings{ProxyProtocol: prefixes("127.0.0.1/32")}})
	f.open("") // a silent peer does not block the listener
	f.want(f.open(header+rawGet("/")).reply(), 200, "Got-X-Real-Ip: 203.0.113.7")
	if r := f.get("/"); r.err == nil {
		t.Errorf("got status %d without a PROXY header, want an error", r.status)
	}
}

func TestRedirects(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.expose(route.Options{RedirectToHTTPS: true}, f.pod(echo("a")))
	f.want(f.get("/"), 308) // although there is no certificate yet
	f.apply(Update{
		Hosts:   map[string]*Host{site: {Rules: f.hosts[site].config.Rules, Certificate: "c"}},
		Secrets: map[string]*Secret{"c": newCertificate(site)},
	})
	f.want(f.get("https://"+site+"/"), 200)
	for i := range loopThreshold {
		f.want(f.get(fmt.Sprint("/a//%2F?", i)), 308, fmt.Sprint("Location: https://"+site+"/a//%2F?", i))
	}
	if loops := f.Stats().Loops; len(loops) != 0 {
		t.Errorf("different URLs were reported as a loop: %v", loops)
	}
	for range 2 * loopThreshold {
		f.want(f.get("/", "X-Forwarded-Proto: https"), 308)
	}
	if loops := f.Stats().Loops; len(loops) != 1 || loops[0].Host != site || loops[0].Peer != f.plain.Addr() {
		t.Errorf("Loops = %v, want the site and the peer", loops)
	}
	f.apply(Update{Settings: &Settings{TrustedProxies: prefixes("127.0.0.1/32")}})
	f.want(f.get("/", "X-Forwarded-Proto: https"), 200)

	broken := newRule(route.Prefix, "/broken", "web", route.Options{})
	broken.Problem = "secret reason"
	f.setRules(broken,
		newRule(route.Prefix, "/", "web", route.Options{AppRoot: "/app"}),
		newRule(route.Prefix, "/missing", "missing", route.Options{}),
		newRule(route.Prefix, "/force", "web", route.Options{ForceHTTPS: true}),
		newRule(route.Prefix, "/moved", "", route.Options{Redirect: &route.Redirect{URL: "https://new.test/x", Code: 301}}),
		newRule(route.Prefix, "/keep", "", route.Options{Redirect: &route.Redirect{URL: "https://new.test/", Code: 308, KeepURI: true}}))
	f.want(f.get("/"), 302, "Location: /app")
	f.want(f.get("/app"), 200)
	f.want(f.get("/force"), 308, "Location: https://"+site+"/force")
	f.want(f.get("/moved/a"), 301, "Location: https://new.test/x")
	f.want(f.get("/keep/a?b"), 308, "Location: https://new.test/keep/a?b")
	f.want(f.get("/missing"), 503)
	if r := f.get("/broken"); r.status != 503 || strings.Contains(r.body, "secret") {
		t.Errorf("broken rule: got %+v, want 503 without the reason", r)
	}
}

func TestCORS(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	pod := f.pod(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Access-Control-Allow-Origin", "*") })
	cors := &route.CORS{Origins: []string{"https://a.test", "https://*.b.test"}, Methods: "GET", Credentials: true}
	f.expose(route.Options{CORS: cors}, pod)
	for _, origin := range []string{"https://a.test", "https://x.b.test"} {
		f.want(f.get("/", "Origin: "+origin), 200, "Access-Control-Allow-Origin: "+origin,
			"Access-Control-Allow-Credentials: true", "Vary: Origin")
	}
	for _, origin := range []string{"http://a.test", "https://a.test.evil.test", "https://b.test", "https://x.y.b.test", "https://xb.test", "null"} {
		f.want(f.get("/", "Origin: "+origin), 200, "Access-Control-Allow-Origin: ")
	}
	f.expose(route.Options{CORS: &route.CORS{Origins: []string{"*"}, Methods: "PUT"}, BasicAuth: &route.BasicAuth{Secret: "missing"}}, pod)
	f.want(f.do("OPTIONS", "/", nil, "Origin: https://a.test", "Access-Control-Request-Method: PUT"), 204,
		"Access-Control-Allow-Origin: *", "Access-Control-Allow-Methods: PUT")
	f.want(f.do("OPTIONS", "/", nil), 503)
}

func TestAffinity(t *testing.T) {
	t.Parallel()
	f, otherNode := newFixture(t, Config{}), newFixture(t, Config{})
	pods := map[string]netip.AddrPort{"a": f.pod(echo("a")), "b": f.pod(echo("b"))}
	o := route.Options{Affinity: &route.Affinity{Cookie: "route", SameSite: "Lax"}}
	f.expose(o, pods["a"], pods["b"])
	otherNode.expose(o, pods["b"], pods["a"])
	first := f.get("/", "Cookie: route=stale")
	cookie, attributes, _ := strings.Cut(first.Get("Set-Cookie"), "; ")
	if attributes != "Path=/; HttpOnly; SameSite=Lax" {
		t.Errorf("cookie attributes = %q, want Path=/, HttpOnly and SameSite=Lax", attributes)
	}
	for _, node := range []*fixture{f, f, otherNode, otherNode} {
		f.want(node.get("/", "Cookie: "+cookie), 200, "Pod: "+first.Get("Pod"), "Set-Cookie: ")
	}
	f.setBackend(Backend{Endpoints: []netip.AddrPort{f.pod(echo("c"))}})
	if r := f.get("/", "Cookie: "+cookie); r.Get("Pod") != "c" || r.Get("Set-Cookie") == "" {
		t.Errorf("after the Pod was replaced: got %+v, want Pod c and a new cookie", r)
	}
}

func TestMalformedRequests(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	var reached atomic.Int32
	f.expose(route.Options{}, f.pod(func(w http.ResponseWriter, r *http.Request) {
		if _, err := io.ReadAll(r.Body); err == nil {
			reached.Add(1)
		}
	}))
	const post = "POST / HTTP/1.1\r\nHost: " + site + "\r\n"
	for _, tt := range []struct {
		request string
		status  int
	}{
		{post + "Content-Length: 1\r\nContent-Length: 2\r\n\r\nab", 400},
		{post + "Content-Length: +1\r\n\r\na", 400},
		{post + "Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n", 501},
		{post + "Transfer-Encoding : chunked\r\n\r\n0\r\n\r\n", 400},
		{post + "Transfer-Encoding: chunked\r\n\r\n1\na\r\n0\r\n\r\n", 400},
		{post + "Host: other\r\n\r\n", 400},
		{post + "Content-Length: 90\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n", 200},
		{"POST / HTTP/1.0\r\nHost: " + site + "\r\nConnection: keep-alive\r\nTransfer-Encoding: chunked\r\n\r\n", 200},
		{rawGet("/", "Big: "+strings.Repeat("a", 1<<20)), 431},
	} {
		reached.Store(0)
		c := f.open("")
		go c.send(tt.request + rawGet("/smuggled"))
		first, second := c.reply(), c.reply()
		if first.status != tt.status || second.err == nil || (reached.Load() == 1) != (tt.status == 200) {
			t.Errorf("%.100q: got statuses %d and %d, and %d requests at the backend; want status %d and no second response", tt.request, first.status, second.status, reached.Load(), tt.status)
		}
	}
	f.want(f.get("/", "Big: "+strings.Repeat("a", 60<<10)), 200)
	f.want(f.open("CONNECT "+site+":22 HTTP/1.1\r\nHost: "+site+"\r\n\r\n").reply(), 405)

	r := newRequest("GET", "/", nil)
	r.URL.Opaque = "/a HTTP/1.1"
	f.want(readReply(f.newClient(true).RoundTrip(r)), 400)
}

func TestBodyLimit(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.expose(route.Options{MaxBodyBytes: 4}, f.pod(echo("a")))
	for _, http2 := range []bool{false, true} {
		for body, status := range map[string]int{"1234": 200, "12345": 413} {
			for _, r := range []io.Reader{strings.NewReader(body), io.MultiReader(strings.NewReader(body))} { // with and without a length
				f.want(readReply(f.newClient(http2).RoundTrip(newRequest("POST", "/", r))), status)
			}
		}
	}
}

func TestHalfClose(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.expose(route.Options{}, f.pod(echo("a")))
	c := f.open(rawGet("/"))
	c.Conn.(*net.TCPConn).CloseWrite()
	f.want(c.reply(), 200, "Pod: a")
}

func TestContentTypeIsNotGuessed(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	f.expose(route.Options{}, f.rawPod(func(c *wire, _ string) {
		c.send("HTTP/1.1 200 OK\r\nServer: app\r\nContent-Length: 6\r\n\r\n<html>")
	}))
	f.want(f.get("/"), 200, "Content-Type: ", "Server: app")
}

func TestPasswordIsNotRequestedWithoutTLS(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		f.setDefaultCertificate() // the host's own certificate is missing
		f.apply(Update{Secrets: map[string]*Secret{"ns/users": {Data: map[string][]byte{"auth": []byte("a:{PLAIN}b")}}}})
		f.expose(route.Options{RedirectToHTTPS: true, BasicAuth: &route.BasicAuth{Secret: "ns/users"}}, f.pod(echo("a")))
		f.want(f.get("/"), 308, "WWW-Authenticate: ")
		f.want(f.get("/", "Authorization: Basic YTpi"), 308)
		f.want(f.get("https://"+site+"/"), 401)
		f.want(f.get("https://"+site+"/", "Authorization: Basic YTpi"), 200)
	})
}
