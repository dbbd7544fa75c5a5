//go:build lab && hosts

package labtest

import (
	"context"
	"crypto/tls"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"sync/atomic"
)

// publishedPorts has the port of each site in its Compose file.
var publishedPorts = map[string]string{blogHost: "8080", wikiHost: "8081"}

// A balancer is a hosting provider's load balancer. It provides HTTPS while the firm does not use
// skein's router, and forwards to the published ports of one server.
type balancer struct {
	server *httptest.Server
	origin atomic.Value // a host
	inUse  atomic.Bool  // whether the sites' names lead to the balancer
}

func (f *firm) startBalancer() {
	b := &balancer{}
	b.server = httptest.NewTLSServer(&httputil.ReverseProxy{
		Rewrite:   b.rewrite,
		Transport: &http.Transport{DialContext: workstation().Dial, DisableKeepAlives: true},
		ErrorLog:  log.New(io.Discard, "", 0), // the visitors record the failures
	})
	f.Cleanup(b.server.Close)
	f.balancer = b
}

func (b *balancer) rewrite(r *httputil.ProxyRequest) {
	r.SetXForwarded()
	r.Out.URL.Scheme = "http"
	r.Out.URL.Host = net.JoinHostPort(publicAddress(b.origin.Load().(string)), publishedPorts[r.In.Host])
}

// transport connects to the balancer while that is in use, and otherwise to skein's router.
func (f *firm) transport() http.RoundTripper {
	toRouter := f.drill.transport().(*http.Transport)
	dial := func(ctx context.Context, network, target string) (net.Conn, error) {
		if !f.balancer.inUse.Load() {
			return toRouter.DialContext(ctx, network, target)
		}
		return new(net.Dialer).DialContext(ctx, network, f.balancer.server.Listener.Addr().String())
	}

	roots := f.ca.Roots().Clone()
	roots.AddCert(f.balancer.server.Certificate())
	return &http.Transport{DialContext: dial, DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots}}
}

// visitThroughBalancer directs the sites' names to the balancer, and that to a host.
func (f *firm) visitThroughBalancer(host string) {
	f.balancer.origin.Store(host)
	f.balancer.inUse.Store(true)
}

// visitThroughRouter directs the sites' names to skein's router, once that serves the blog.
func (f *firm) visitThroughRouter() {
	f.Helper()
	f.awaitSite(siteClient{&http.Client{Transport: f.drill.transport(), Timeout: visitorTimeout}, blogHost})
	f.balancer.inUse.Store(false)
}
