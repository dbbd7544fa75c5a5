package registry

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"

	"github.com/containerd/containerd/v2/core/remotes/docker"
)

// transportPolicy configures the HTTP clients of one Source and tracks which addresses they may
// use.
type transportPolicy struct {
	source *Source
	dial   func(ctx context.Context, network, addr string) (net.Conn, error)

	defaultConfigured bool // the default client, shared by hosts without their own settings, is set up

	mu      sync.Mutex
	allowed map[string]bool // host:port of configured hosts
	plain   map[string]bool // host:port of hosts that may use plain HTTP
}

// addHost registers a host that requests may be sent to.
func (w *transportPolicy) addHost(h docker.RegistryHost, configured bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.allowed == nil {
		w.allowed = map[string]bool{}
		w.plain = map[string]bool{}
	}
	addr := withPort(h.Host, h.Scheme)
	w.allowed[addr] = w.allowed[addr] || configured
	// If a host is configured with both the http scheme and TLS settings, containerd tries HTTPS
	// first. To do so, it wraps our transport in a transport of its own.
	_, unwrapped := h.Client.Transport.(*credentialGuard)
	w.plain[withPort(h.Host, "http")] = w.plain[withPort(h.Host, "http")] || h.Scheme == "http" || !unwrapped || docker.IsLocalhost(h.Host)
}

func (w *transportPolicy) isAllowed(addr string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.allowed[addr]
}

func (w *transportPolicy) allowsPlainHTTP(addr string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.plain[addr]
}

func withPort(host, scheme string) string {
	if _, _, err := net.SplitHostPort(host); err == nil {
		return host
	}
	if scheme == "http" {
		return net.JoinHostPort(host, "80")
	}
	return net.JoinHostPort(host, "443")
}

// configureClient sets up a client that containerd has created for a host.
func (w *transportPolicy) configureClient(c *http.Client) error {
	t, ok := c.Transport.(*http.Transport)
	if !ok {
		return nil // already configured
	}
	hostDial := t.DialContext // a host's own dialer applies its dial_timeout
	switch {
	case w.dial != nil:
		t.DialContext = w.dial
	case w.defaultConfigured && hostDial != nil:
		guarded := guard(w.isAllowed)
		t.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
			if w.isAllowed(addr) {
				return hostDial(ctx, network, addr)
			}
			return guarded(ctx, network, addr)
		}
	default:
		t.DialContext = guard(w.isAllowed)
	}
	w.defaultConfigured = true
	if t.TLSClientConfig == nil {
		t.TLSClientConfig = &tls.Config{}
	}
	t.TLSClientConfig.MinVersion = tls.VersionTLS12
	t.ResponseHeaderTimeout = responseHeaderTimeout
	t.DisableCompression = true // digests are computed over the bytes as sent
	w.source.close = append(w.source.close, t.CloseIdleConnections)
	c.Transport = &credentialGuard{policy: w, base: t}
	return nil
}
