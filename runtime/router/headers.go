package router

import (
	"cmp"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/skein-dev/skein/internal/network/route"
)

// identifyClient determines the client's address and protocol.
func (x *exchange) identifyClient() {
	r := x.in
	proxies := x.settings.TrustedProxies
	x.peer = parsePeer(r.RemoteAddr)
	x.client = x.peer
	x.secure = r.TLS != nil
	x.trusted = contains(proxies, x.peer)
	if !x.trusted {
		return
	}
	// Each proxy appends the address of its own peer. Entries before the last untrusted address may
	// be forged.
	for _, hop := range slices.Backward(strings.Split(strings.Join(r.Header["X-Forwarded-For"], ","), ",")) {
		a := parsePeer(strings.TrimSpace(hop))
		if !a.IsValid() {
			break
		}

		x.client = a
		if !contains(proxies, a) {
			break
		}
	}
	switch strings.ToLower(firstValue(r.Header, "X-Forwarded-Proto")) {
	case "https", "wss":
		x.secure = true
		x.protoKnown = true
	case "http", "ws":
		x.secure = false
		x.protoKnown = true
	}
}

func firstValue(h http.Header, name string) string {
	v, _, _ := strings.Cut(h.Get(name), ",")
	return strings.TrimSpace(v)
}

// proxyOnly reports whether name is a header that applications trust because they assume that their
// proxy set it.
func proxyOnly(name string) bool {
	switch name {
	case "X-Real-Ip", "X-Client-Ip", "True-Client-Ip", "X-Scheme", "X-Original-Forwarded-For",
		"X-Original-Url", "X-Original-Uri", "X-Rewrite-Url":
		return true
	}
	return strings.HasPrefix(name, "X-Forwarded-")
}

// prepareRequest sets the headers of the request to the backend. ReverseProxy has already removed
// the hop-by-hop headers, so a client cannot remove the headers set here by naming them in
// Connection.
func (x *exchange) prepareRequest(out *http.Request) {
	h := out.Header
	o := &x.rule.Options
	for name := range h {
		// CGI and WSGI servers turn Proxy into the variable HTTP_PROXY.
		if name == "Proxy" || !x.trusted && proxyOnly(name) || strings.Contains(name, "_") && !x.mayForward(name) {
			delete(h, name)
		}
	}
	x.setForwardedHeaders(h)
	out.Host = cmp.Or(o.UpstreamHost, out.Host)
	out.Trailer = nil // trailers would bypass the checks above
	if o.BasicAuth != nil {
		delete(h, "Authorization")
	}
	if o.ForwardAuth != nil {
		x.setIdentity(h)
	}

	if protocol := h["Upgrade"]; protocol != nil {
		// After an upgrade to HTTP/2, further requests on the connection would bypass the rules.
		if p := strings.ToLower(protocol[0]); strings.Contains(p, "h2") || strings.Contains(p, "http/") {
			delete(h, "Upgrade")
			delete(h, "Connection")
			delete(h, "Http2-Settings")
		} else {
			x.upgrade = true
			moveWebSocketHeaders(h, h)
		}
	}
	x.filterRequest(out)
	if !idempotent(out.Method) {
		// The transport retries any request that has one of these headers, whether or not the
		// application implements idempotency keys. It recognizes only the canonical spelling, so
		// lowercase names hide them from the transport.
		moveHeader(h, "idempotency-key", h, "Idempotency-Key")
		moveHeader(h, "x-idempotency-key", h, "X-Idempotency-Key")
	}
	x.selectMirrors(out)
}

// mayForward reports whether a client's header with an underscore in its name may reach the
// backend. CGI and WSGI servers cannot distinguish X_Real_IP from X-Real-IP, so the header must not
// resemble one that the router or a proxy in front of it controls.
func (x *exchange) mayForward(name string) bool {
	if !x.settings.UnderscoresInHeaders {
		return false
	}
	twin := http.CanonicalHeaderKey(strings.ReplaceAll(name, "_", "-"))
	if proxyOnly(twin) || isFraming(twin) || x.in.Header[twin] != nil {
		return false
	}
	filters := x.filters()
	return !slices.ContainsFunc(filters[:], func(f *route.Filters) bool { return changesHeader(f.RequestHeaders, twin) })
}

func (x *exchange) setForwardedHeaders(h http.Header) {
	host := x.in.Host
	proto := "http"
	port := "80"
	if x.secure {
		proto = "https"
		port = "443"
	}
	if x.trusted {
		host = cmp.Or(firstValue(x.in.Header, "X-Forwarded-Host"), host)
	}
	if strings.Contains(host, ":") {
		if _, p, err := net.SplitHostPort(host); err == nil && p != "" {
			port = p
		}
	}
	if x.trusted {
		port = cmp.Or(firstValue(x.in.Header, "X-Forwarded-Port"), port)
	}
	// X-Forwarded-For gets a single address, so it does not matter whether an application reads the
	// first entry or the last.
	client := x.client.String()
	values := []string{client, client, host, proto, port}
	for i, name := range [...]string{"X-Forwarded-For", "X-Real-Ip", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Forwarded-Port"} {
		h[name] = values[i : i+1 : i+1]
	}
	if prefix := x.rule.Options.ForwardedPrefix; prefix != "" {
		h["X-Forwarded-Prefix"] = []string{prefix}
	}
}

// moveWebSocketHeaders moves the WebSocket headers from src to dst, and restores the capitalization
// used in RFC 6455, which some servers and clients require.
func moveWebSocketHeaders(dst, src http.Header) {
	for _, suffix := range [...]string{"Key", "Version", "Protocol", "Extensions", "Accept"} {
		moveHeader(dst, "Sec-WebSocket-"+suffix, src, "Sec-Websocket-"+suffix)
	}
}

func moveHeader(dst http.Header, to string, src http.Header, from string) {
	if v, ok := src[from]; ok {
		delete(src, from)
		dst[to] = v
	}
}
