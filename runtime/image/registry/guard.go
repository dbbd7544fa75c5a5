package registry

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"os"
	"syscall"
	"time"
)

// Image references, redirects and token realms are all untrusted. They must not make the node
// connect to services on this host or to the cloud's metadata endpoint.

// guard returns a dial function that checks each resolved address just before connecting. It
// rejects loopback, link-local and other non-global addresses, unless allowed returns true for the
// host and port.
func guard(allowed func(addr string) bool) func(ctx context.Context, network, addr string) (net.Conn, error) {
	proxies := proxies()
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		d := net.Dialer{Timeout: 10 * time.Second, KeepAlive: 15 * time.Second}
		if !allowed(addr) && !proxies[addr] {
			d.Control = func(_, resolved string, _ syscall.RawConn) error { return forbidden(addr, resolved) }
		}
		return d.DialContext(ctx, network, addr)
	}
}

// forbiddenError reports that a name resolves to an address that guard rejects.
type forbiddenError struct{ host, addr string }

func (e *forbiddenError) Error() string {
	return fmt.Sprintf("%s resolves to the local address %s, which is allowed only for a configured registry", e.host, e.addr)
}

func forbidden(host, resolved string) error {
	addrPort, err := netip.ParseAddrPort(resolved)
	if err != nil {
		return &forbiddenError{host, resolved}
	}
	if a := addrPort.Addr().Unmap(); !a.IsGlobalUnicast() {
		return &forbiddenError{host, a.String()}
	}
	return nil
}

// proxies returns the proxy addresses in the environment. As in net/http, the scheme defaults to
// http.
func proxies() map[string]bool {
	out := map[string]bool{}
	for _, name := range []string{"HTTP_PROXY", "HTTPS_PROXY", "http_proxy", "https_proxy"} {
		value := os.Getenv(name)
		u, err := url.Parse(value)
		if err != nil || u.Host == "" {
			u, err = url.Parse("http://" + value)
		}
		if err == nil && u.Host != "" {
			out[withPort(u.Host, u.Scheme)] = true
		}
	}
	return out
}

// credentialGuard is a transport that refuses to send credentials over plain HTTP, except to hosts
// that are configured for it.
type credentialGuard struct {
	policy *transportPolicy
	base   http.RoundTripper
}

func (c *credentialGuard) RoundTrip(req *http.Request) (*http.Response, error) {
	hasCredentials := req.Header.Get("Authorization") != "" || req.Method == http.MethodPost
	if req.URL.Scheme == "http" && hasCredentials && !c.policy.allowsPlainHTTP(withPort(req.URL.Host, "http")) {
		return nil, &Error{Host: c.policy.source.host, Reason: "refusing to send credentials unencrypted to " + req.URL.Host}
	}
	return c.base.RoundTrip(req)
}

// transportError hides the cause of a failed request from containerd, which would otherwise retry
// five times without a delay. Callers of this package retry with backoff.
type transportError struct{ cause error }

func (e *transportError) Error() string { return shorten(e.cause).Error() }

// As exposes only a forbiddenError, which marks the failure as permanent.
func (e *transportError) As(target any) bool {
	forbiddenErr, ok := target.(**forbiddenError)
	return ok && errors.As(e.cause, forbiddenErr)
}

// recordingTransport records each error response in the request's errorRecorder.
type recordingTransport struct {
	host string
	base http.RoundTripper
}

func (a *recordingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	recorder := errorRecorderFrom(req.Context())
	recorder.record(nil)
	res, err := a.base.RoundTrip(req)
	var registryErr *Error
	if errors.As(err, &registryErr) {
		return nil, registryErr
	}
	if err != nil {
		return nil, &Error{Host: a.host, Err: &transportError{err}}
	}
	if failure := responseError(a.host, req, res); failure != nil {
		recorder.record(failure)
		if failure.final {
			_ = res.Body.Close()
			return nil, failure
		}
	}
	return res, nil
}
