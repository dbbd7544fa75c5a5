package router

import (
	"crypto/tls"
	"io"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skein-dev/skein/internal/network/route"
)

func toService(name string, weight int32) route.Share {
	return route.Share{Target: route.Target{Namespace: "other", Service: name, Port: "80"}, Weight: weight}
}

func httpRule(prefix string, shares ...route.Share) route.Rule {
	return route.Rule{Kind: route.KindHTTPRoute, Type: route.Prefix, Path: prefix, Namespace: "ns", Ingress: "route", Shares: shares}
}

// service starts a Service with one Pod, and returns a share for it.
func (f *fixture) service(name string, handler http.HandlerFunc) route.Share {
	s := toService(name, 1)
	f.apply(Update{Backends: map[string]*Backend{s.Backend(): {Endpoints: []netip.AddrPort{f.pod(handler)}}}})
	return s
}

func TestWeights(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		f.service("a", echo("a"))
		f.service("b", echo("b"))
		f.setRules(httpRule("/", toService("a", 7), toService("b", 0), route.Share{Weight: 3, Problem: "missing"}), httpRule("/none"))
		got := map[string]int{}
		for range 100 {
			r := f.get("/")
			got[r.Get("Pod")+http.StatusText(r.status)]++
		}
		if n := got["aOK"]; n < 67 || n > 73 || n+got["Internal Server Error"] != 100 {
			t.Errorf("got %v, want about 70 responses from a, and status 500 for the rest", got)
		}
		f.want(f.get("/none"), 500)
		synctest.Wait()
		routes := f.Stats().Routes
		if r := routes[1]; r.Owner() != "httproute/route" || r.ServiceName() != "other/a" || r.Started() != uint64(got["aOK"]) {
			t.Errorf("got counters %+v, want an entry for the requests to other/a", routes)
		}
	})
}

func TestHeaderFilters(t *testing.T) {
	inVirtualTime(t, Config{}, func(_ *testing.T, f *fixture) {
		a := f.service("a", echo("a"))
		a.Filters.RequestHeaders = &route.HeaderChanges{Add: []route.Header{{Name: "add", Value: "backend"}}}
		r := httpRule("/", a)
		r.Filters.RequestHeaders = &route.HeaderChanges{
			Set: []route.Header{{Name: "set", Value: "new"}}, Add: []route.Header{{Name: "ADD", Value: "rule"}}, Remove: []string{"drop"},
		}
		r.Filters.ResponseHeaders = &route.HeaderChanges{Set: []route.Header{{Name: "Content-Length", Value: "99"}, {Name: "Pod", Value: "x"}}, Remove: []string{"server"}}
		r.Filters.Rewrite = &route.URLChange{Host: "inner.test"}
		f.setRules(r)
		f.want(f.get("/", "Set: old", "Add: client", "Drop: 1"), 200,
			"Got-Set: new", "Got-Add: client|rule|backend", "Got-Drop: ", "Got-Host: inner.test", "Pod: x", "Server: ", "Content-Length: 0")
	})
}

func TestPathRewrite(t *testing.T) {
	inVirtualTime(t, Config{}, func(_ *testing.T, f *fixture) {
		a := f.service("a", echo("a"))
		for _, tt := range []struct{ match, replacement, target, want string }{
			{"/foo", "/xyz", "/foo/bar?q=1", "/xyz/bar?q=1"},
			{"/foo/", "/xyz/", "/foo", "/xyz"},
			{"/foo", "/xyz", "/foo/", "/xyz/"},
			{"/foo", "", "/foo/bar", "/bar"},
			{"/foo", "/", "/foo", "/"},
			{"/", "/xyz", "/a%2Fb//c", "/xyz/a%2Fb//c"},
			{"/foo", "/xyz", "/f%6Fo/a%2Fb", "/xyz/a%2Fb"},
			{"/foo", "/xyz", "/foo/../foo/a%20b", "/xyz/a%20b"},
			{"/foo", "/xyz", "//foo/a", "/xyz/a"},
			{"/foo", "/xyz", "/foo/..;/secret", ""},
		} {
			r := httpRule(tt.match, a)
			r.Filters.Rewrite = &route.URLChange{Prefix: &tt.replacement}
			f.setRules(r)
			status := 200
			if tt.want == "" {
				status = 400
			}
			f.want(f.open(rawGet(tt.target)).reply(), status, "Got-Target: "+tt.want)
		}
	})
}

func TestRedirectFilter(t *testing.T) {
	inVirtualTime(t, Config{}, func(_ *testing.T, f *fixture) {
		const scope = "ns/gw:8080"
		l := f.listen()
		go f.Serve(l, scope)
		f.plain = addrOf(l)
		for want, change := range map[string]route.URLChange{
			"http://other.test:8080/a/b?q":  {Host: "other.test"},
			"https://site.test/a/b?q":       {Scheme: "https"},
			"https://site.test:8443/a/b?q":  {Scheme: "https", Port: 8443},
			"http://site.test/new?q":        {Port: 80, Path: new("/new")},
			"http://site.test:8080/new/b?q": {Prefix: new("/new")},
		} {
			r := httpRule("/a")
			change.Code = 307
			r.Filters.Redirect = &change
			f.apply(Update{Hosts: map[string]*Host{route.HostKey(scope, ""): {Rules: []route.Rule{r}}}})
			f.want(f.get("/a/b?q"), 307, "Location: "+want)
		}
	})
}

func TestScopesAndWildcards(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		const scope = "ns/gw:443"
		a, b := f.service("a", echo("a")), f.service("b", echo("b"))
		f.setDefaultCertificate()
		f.apply(Update{Secrets: map[string]*Secret{"own": newCertificate("own")}, Hosts: map[string]*Host{
			"*.one.test":                        {Rules: []route.Rule{httpRule("/", a)}},
			route.HostKey(scope, "*.one.test"):  {Rules: []route.Rule{httpRule("/", b)}, AnyDepth: true, Certificate: "own"},
			route.HostKey(scope, "no.one.test"): {},
		}})
		certificate := func(name string) string {
			c := tls.Client(must(f.connect(f.safe)), &tls.Config{ServerName: name, InsecureSkipVerify: true})
			defer c.NetConn().Close()
			if err := c.Handshake(); err != nil {
				t.Fatal(err)
			}
			return c.ConnectionState().PeerCertificates[0].DNSNames[0]
		}
		f.want(f.get("https://x.one.test/"), 200, "Pod: a")
		f.want(f.get("https://y.x.one.test/"), 404)
		if got := certificate("x.one.test"); got != "default" {
			t.Errorf("the shared port has the certificate %q, want the default", got)
		}

		l := f.listen()
		go f.ServeTLS(l, scope)
		f.safe = addrOf(l)
		f.want(f.get("https://y.x.one.test/"), 200, "Pod: b")
		f.want(readReply(f.newClient(true).RoundTrip(newRequest("GET", "https://x.one.test/", nil))), 200, "Pod: b")
		f.want(f.get("https://no.one.test/"), 404)
		if got := certificate("y.x.one.test"); got != "own" {
			t.Errorf("the Gateway's port has the certificate %q, want its own", got)
		}
	})
}

func TestRouteTimeouts(t *testing.T) {
	inVirtualTime(t, Config{}, func(_ *testing.T, f *fixture) {
		r := httpRule("/", f.service("a", func(http.ResponseWriter, *http.Request) { time.Sleep(2 * defaultBackendTimeout) }))
		for timeouts, status := range map[route.Timeouts]int{
			{}: 200, {Request: time.Hour}: 200, {Request: time.Second}: 504, {Request: time.Hour, Backend: time.Second}: 504,
		} {
			r.Timeouts = &timeouts
			f.setRules(r)
			f.want(f.get("/"), status)
		}
	})
}

func TestMirror(t *testing.T) {
	inVirtualTime(t, Config{}, func(t *testing.T, f *fixture) {
		copies := make(chan string, 10)
		mirror := f.service("mirror", func(_ http.ResponseWriter, r *http.Request) {
			copies <- r.RequestURI + " " + string(must(io.ReadAll(r.Body)))
			time.Sleep(time.Minute)
		})
		r := httpRule("/", f.service("a", echo("a")))
		r.Filters.Mirrors = []route.Mirror{{Target: mirror.Target, Fraction: 1}, {Target: mirror.Target}}
		f.setRules(r)
		start := time.Now()
		f.want(f.do("POST", "/large", strings.NewReader(strings.Repeat("x", maxReplayBytes+1))), 200)
		f.want(f.do("POST", "/small", strings.NewReader("body")), 200)
		synctest.Wait()
		if len(copies) != 1 || <-copies != "/small body" || time.Since(start) > 0 {
			t.Error("want one copy, of the small request, and no delay for the client")
		}
	})
}

func TestGRPCRoute(t *testing.T) {
	inVirtualTime(t, Config{}, func(_ *testing.T, f *fixture) {
		good, bad := httpRule("/pkg.Good", f.service("a", echo("a"))), httpRule("/pkg.Bad")
		good.Kind = route.KindGRPCRoute
		bad.Kind = route.KindGRPCRoute
		f.setRules(good, bad)
		f.want(f.do("POST", "/pkg.Good/M", nil, "Content-Type: application/grpc"), 200, "Got-Line: POST HTTP/2.0")
		f.want(f.do("POST", "/pkg.Bad/M", nil, "Content-Type: application/grpc"), 503)
		f.want(f.get("/pkg.Good/M"), 404)
	})
}
