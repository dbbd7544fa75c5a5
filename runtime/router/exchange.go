package router

import (
	"cmp"
	"context"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/internal/network/route"
)

// statusClientClosed is nginx's code for a request whose client disconnected before the response.
const statusClientClosed = 499

// An exchange is one request and its response. It is the http.ResponseWriter for that response.
type exchange struct {
	server   *Server
	settings *Settings
	w        http.ResponseWriter
	control  http.ResponseController
	conn     *clientConn // nil for a mirror and for a request to an authentication service
	in       *http.Request
	body     *requestBody // nil if the request has none
	start    time.Time

	peer       netip.Addr // the other end of the connection, or the source in its PROXY header
	client     netip.Addr // differs from peer behind a trusted proxy
	trusted    bool       // peer is a trusted proxy
	protoKnown bool       // a trusted proxy has reported the client's protocol
	secure     bool       // the client used HTTPS

	hostName string
	target   target
	host     *host // set together with rule
	rule     *rule
	share    *share // set together with rule
	backend  *backend
	counters *counters
	endTurn  func()      // nil unless the request was held
	verdict  http.Header // the response header of the authentication service, if the rule has one

	// These fields are set by forward.
	ctx      context.Context
	cancel   context.CancelCauseFunc
	outbound target
	upgrade  bool
	watchdog watchdog
	stream   streamState
	state    *backendState // used for the current attempt
	endpoint *endpoint     // acquired for the current attempt
	deadline *time.Timer   // enforces the rule's Timeouts; may be nil
	mirrors  []route.Target
	mirrored *http.Request // the request for mirrors, without its URL and body

	status         int
	latency        time.Duration
	unsent         int64 // bytes left in the backend's response body; negative if unknown
	failure        error
	sent, received atomic.Uint64
}

func (x *exchange) Header() http.Header { return x.w.Header() }

func (x *exchange) WriteHeader(code int) {
	if code >= http.StatusOK {
		h := x.w.Header()
		x.beginResponse(code)
		if _, ok := h["Content-Type"]; !ok {
			h["Content-Type"] = nil // otherwise net/http guesses one
		}
		if x.mustClose() {
			h.Set("Connection", "close") // HTTP/2 sends GOAWAY instead
		}
	}
	x.w.WriteHeader(code)
}

// beginResponse records the final status and adds the router's headers.
func (x *exchange) beginResponse(code int) {
	if x.endTurn != nil {
		x.endTurn()
	}
	x.status = code
	x.latency = time.Since(x.start)
	if x.rule == nil {
		return
	}
	if h := x.w.Header(); x.secure && x.settings.HSTS != "" && h["Strict-Transport-Security"] == nil {
		h.Set("Strict-Transport-Security", x.settings.HSTS)
	}
	if x.verdict != nil {
		x.addAuthCookies(code)
	}
	if x.rule.Options.CORS != nil {
		addCORSHeaders(x.w.Header(), x.in, x.rule.Options.CORS)
	}
	for _, f := range x.filters() {
		changeHeaders(x.w.Header(), f.ResponseHeaders)
	}
}

// mustClose reports whether the connection must not carry another request.
func (x *exchange) mustClose() bool {
	if x.server.draining.Load() {
		return true
	}
	if x.in.ProtoMajor != 1 {
		return false
	}
	// net/http hides a Content-Length header that accompanies chunked encoding, and hides chunked
	// encoding in HTTP/1.0. A proxy in front of the router may have honored the hidden header, and
	// would then disagree about where the next request starts.
	return x.in.ProtoMinor == 0 || x.in.ContentLength < 0 || x.body != nil && !x.body.complete()
}

// Write flushes p immediately, unless p is the end of the response. This lets a small response fit
// in one packet, which ReverseProxy.FlushInterval would not.
func (x *exchange) Write(p []byte) (int, error) {
	// HTTP/2 flow control can block one stream without blocking clientConn.Write.
	multiplexed := x.in.ProtoMajor == 2
	if multiplexed {
		_ = x.control.SetWriteDeadline(time.Now().Add(clientTimeout)) // always supported
	}
	n, err := x.w.Write(p)
	x.countSent(n)
	if x.unsent > 0 {
		x.unsent -= int64(n)
	}
	if err == nil && x.unsent != 0 {
		err = x.control.Flush()
		if multiplexed {
			_ = x.control.SetWriteDeadline(time.Time{}) // always supported
		}
	}
	return n, err
}

// FlushError is used by http.ResponseController.
func (x *exchange) FlushError() error { return x.control.Flush() }

func (x *exchange) countSent(n int) {
	x.sent.Add(uint64(n))
	x.counters.sent.Add(uint64(n))
}

func (x *exchange) countReceived(n int) {
	x.received.Add(uint64(n))
	x.counters.received.Add(uint64(n))
}

// clientClosed handles the end of an HTTP/1 client's stream. Usually this means that the client has
// disconnected. However, some clients close their sending side right after the request, and the two
// cases are indistinguishable until the router writes.
func (x *exchange) clientClosed() {
	end := x.start
	if x.body != nil {
		end = x.body.endTime()
	}
	if end.IsZero() || time.Since(end) <= halfCloseWindow {
		x.linger()
	} else {
		x.cancel(errClientClosed)
	}
}

// linger cancels the exchange once it has sent nothing for lingerTimeout.
func (x *exchange) linger() {
	for {
		before := x.sent.Load()
		select {
		case <-x.ctx.Done():
			return
		case <-time.After(lingerTimeout):
		}
		if x.sent.Load() == before {
			x.cancel(errClientClosed)
		}
	}
}

func (x *exchange) finish() {
	if x.body != nil {
		x.body.finish()
	}
	if x.status == 0 {
		x.latency = time.Since(x.start)
	}
	x.status = cmp.Or(x.status, statusClientClosed)
	x.counters.finish(x.status, x.latency, x.failure, x.ctx != nil)
	if x.settings.AccessLog && x.server.config.AccessLog != nil {
		x.logAccess()
	}
}
