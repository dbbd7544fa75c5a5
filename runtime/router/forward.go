package router

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/network/route"
)

// A statusError is a failure with its own status code.
type statusError struct {
	status int
	text   string
}

func (e *statusError) Error() string { return e.text }

var (
	errClientClosed   = &statusError{statusClientClosed, "the client closed the connection"}
	errBodyInvalid    = &statusError{http.StatusBadRequest, "the request body is malformed or incomplete"}
	errBodyTimeout    = &statusError{http.StatusRequestTimeout, "the client stopped sending the request body"}
	errBodyTooLarge   = &statusError{http.StatusRequestEntityTooLarge, "the request body is too large"}
	errNoEndpoints    = &statusError{http.StatusServiceUnavailable, "the Service has no ready endpoints"}
	errTooManyWaiting = &statusError{http.StatusServiceUnavailable, "too many requests are waiting for a Pod to start"}
	errWakeTimeout    = &statusError{http.StatusServiceUnavailable, "no Pod became ready within " + wakeTimeout.String()}
	errBackendTimeout = &statusError{http.StatusGatewayTimeout, "timed out waiting for the backend"}
)

type exchangeKey struct{}

func exchangeOf(ctx context.Context) *exchange { return ctx.Value(exchangeKey{}).(*exchange) }

func newReverseProxy() *httputil.ReverseProxy {
	return &httputil.ReverseProxy{
		Rewrite:        func(p *httputil.ProxyRequest) { exchangeOf(p.In.Context()).prepareRequest(p.Out) },
		Transport:      balancer{},
		ModifyResponse: func(res *http.Response) error { exchangeOf(res.Request.Context()).prepareResponse(res); return nil },
		ErrorHandler:   func(_ http.ResponseWriter, r *http.Request, err error) { exchangeOf(r.Context()).fail(err) },
		BufferPool:     new(bufferPool),
	}
}

// forward sends the request to the backend and copies the response.
func (x *exchange) forward() {
	var ok bool
	if x.outbound, ok = x.outboundTarget(); !ok {
		x.refuse(http.StatusBadRequest)
		return
	}
	if x.backend == nil {
		x.failure = errNoEndpoints
		x.refuse(errNoEndpoints.status)
		return
	}
	parent := x.in.Context()
	if x.in.ProtoMajor == 1 {
		parent = context.WithoutCancel(parent)
	}
	x.ctx, x.cancel = context.WithCancelCause(context.WithValue(parent, exchangeKey{}, x))
	defer x.cancel(nil)
	if x.in.ProtoMajor == 1 {
		defer context.AfterFunc(x.in.Context(), x.clientClosed)()
	}
	x.state = x.backend.state.Load()
	x.setTimeouts()
	defer x.watchdog.awaitBody(0)
	defer x.stopDeadline()
	defer x.sendMirrors()

	x.backend.begin()
	defer x.backend.end()
	x.detectStream(nil)
	defer x.endStream()
	defer func() {
		if x.endpoint != nil {
			x.endpoint.release()
		}
	}()
	x.server.proxy.ServeHTTP(x, x.in.WithContext(x.ctx))
}

func (x *exchange) setTimeouts() {
	o := &x.rule.Options
	w := &x.watchdog
	w.cancel = x.cancel
	w.sendTimeout = o.SendTimeout
	w.headerTimeout = o.ReadTimeout
	if t := x.rule.Timeouts; t != nil {
		if limit := min(cmp.Or(t.Request, t.Backend), cmp.Or(t.Backend, t.Request)); limit > 0 {
			x.deadline = time.AfterFunc(limit, func() { x.cancel(errBackendTimeout) })
		}
	}
	// Either side of a gRPC stream may be silent for hours, and calls carry their own deadlines.
	if p := x.protocol(); (p == route.H2C || p == route.H2) && route.IsGRPC(x.in.Header.Get("Content-Type")) {
		return
	}
	if x.rule.Timeouts == nil {
		w.sendTimeout = cmp.Or(w.sendTimeout, defaultBackendTimeout)
		w.headerTimeout = cmp.Or(w.headerTimeout, defaultBackendTimeout)
	}
	if x.body != nil {
		x.body.timeout = clientTimeout
	}
}

func (x *exchange) stopDeadline() {
	if x.deadline != nil {
		x.deadline.Stop()
	}
}

func (x *exchange) protocol() route.Protocol {
	p := cmp.Or(x.rule.Options.Protocol, x.backend.state.Load().protocol)
	grpc := x.rule.Kind == route.KindGRPCRoute
	switch {
	case grpc && p == route.HTTP:
		return route.H2C
	case grpc && p == route.HTTPS:
		return route.H2
	case x.upgrade && p == route.H2C: // only HTTP/1 has upgrades
		return route.HTTP
	case x.upgrade && p == route.H2:
		return route.HTTPS
	}
	return p
}

var serverName = []string{"skein"}

func (x *exchange) prepareResponse(res *http.Response) {
	x.observe()
	x.detectStream(res)
	x.unsent = res.ContentLength
	// The Ingress conformance tests require a Server header.
	if res.Header["Server"] == nil {
		res.Header["Server"] = serverName
	}
	if a := x.rule.Options.Affinity; a != nil {
		x.setAffinityCookie(res.Header, a)
	}
	if x.upgrade {
		// ReverseProxy canonicalizes the names that it copies.
		moveWebSocketHeaders(x.Header(), res.Header)
	}
	if res.StatusCode == http.StatusSwitchingProtocols {
		x.stopDeadline()
	}
	if timeout := x.rule.Options.ReadTimeout; timeout > 0 && res.StatusCode != http.StatusSwitchingProtocols {
		res.Body = &watchedBody{res.Body, &x.watchdog, timeout}
	}
}

// fail responds to a request for which the backend returned no response.
func (x *exchange) fail(err error) {
	if x.status != 0 {
		return // the connection has been upgraded
	}
	if x.ctx.Err() != nil {
		if err = context.Cause(x.ctx); errors.Is(err, context.Canceled) {
			err = errClientClosed
		}
	}
	status := http.StatusBadGateway
	if se, ok := errors.AsType[*statusError](err); ok {
		status = se.status
	} else if ne, ok := errors.AsType[net.Error](err); ok && ne.Timeout() {
		status = http.StatusGatewayTimeout
	}
	if status == statusClientClosed {
		panic(http.ErrAbortHandler)
	}
	if status >= http.StatusInternalServerError {
		x.failure = withoutSource(err)
		x.observe()
	}
	if errors.Is(err, errTooManyWaiting) || errors.Is(err, errWakeTimeout) {
		x.Header().Set("Retry-After", "5")
	}
	x.unsent = 0
	x.refuse(status)
}

// withoutSource removes the router's internal address from a network error, because the error is
// shown to users.
func withoutSource(err error) error {
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Source != nil {
		return &net.OpError{Op: op.Op, Net: op.Net, Addr: op.Addr, Err: op.Err}
	}
	return err
}

// A balancer sends a request to an endpoint of the exchange's backend. If that fails, it retries on
// other endpoints when it is safe to do so.
type balancer struct{}

func (balancer) RoundTrip(req *http.Request) (*http.Response, error) {
	x := exchangeOf(req.Context())
	waiter := waiter{backend: x.backend}
	defer waiter.leave()
	var tried []*endpoint
	var lastErr error = errNoEndpoints
	for deliveries, stale := 0, 0; ; {
		state := x.backend.state.Load()
		x.state = state
		e := x.pick(state, tried)
		if e == nil {
			starting := deliveries == 0 && slices.ContainsFunc(state.endpoints, (*endpoint).starting)
			if !state.wakeable || len(state.endpoints) > 0 && !starting {
				return nil, lastErr
			}
			if err := waiter.wait(x.ctx, state); err != nil {
				return nil, err
			}
			tried = tried[:0]
			continue
		}
		waiter.leave()
		x.use(e)
		if x.backend.state.Load() != state {
			continue // e may have been removed, and its connections closed
		}
		res, err := x.send(req)
		if err == nil {
			x.watchdog.awaitBody(0)
			return res, nil
		}
		x.watchdog.await(0)
		lastErr = err
		if errors.Is(err, errPeerClosed) && stale < maxAttempts {
			stale++ // the endpoint may accept a new connection
		} else {
			tried = append(tried, e)
		}
		if !isUnsent(err) {
			deliveries++
			if deliveries == maxDeliveries || !idempotent(req.Method) {
				return nil, err
			}
		}
		if x.ctx.Err() != nil || len(tried) == maxAttempts || x.body != nil && x.body.dropped.Load() {
			return nil, err
		}
	}
}

func idempotent(method string) bool {
	switch method {
	case http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodPut, http.MethodDelete:
		return true
	}
	return false
}

// use releases the endpoint of the previous attempt, and acquires e.
func (x *exchange) use(e *endpoint) {
	e.acquire()
	if x.endpoint != nil {
		x.endpoint.release()
	}
	x.endpoint = e
}

// send makes one attempt. It copies req, because the transport may still be using the request of an
// earlier attempt.
func (x *exchange) send(req *http.Request) (*http.Response, error) {
	key := x.loginKey()
	e := x.endpoint
	protocol := key.protocol
	out := *req
	out.URL = x.urlAt(e, protocol)
	if x.body == nil {
		x.watchdog.await(x.watchdog.headerTimeout)
	} else {
		out.Body = &bodyReader{body: x.body}
		out.GetBody = x.body.open
		x.watchdog.await(x.watchdog.sendTimeout)
	}
	var d *delivery
	if (x.body != nil || !idempotent(req.Method)) && (protocol == route.HTTP || protocol == route.HTTPS) {
		d = new(delivery)
		out = *out.WithContext(httptrace.WithClientTrace(req.Context(), &httptrace.ClientTrace{GotConn: d.gotConn}))
	}
	res, err := x.transport(key, out.Header).RoundTrip(&out)
	switch {
	case err == nil, isUnsent(err):
	case d != nil && d.unsent() && d.reused:
		err = &unsentError{errPeerClosed}
	case d != nil && d.unsent():
		err = &unsentError{err}
	case e.ctx.Err() != nil:
		err = e.downError()
	}
	return res, err
}

// transport returns the connection pool for a request to the current endpoint.
func (x *exchange) transport(key loginKey, h http.Header) *http.Transport {
	if x.conn == nil {
		return x.endpoint.transport(key.protocol)
	}
	return x.conn.login.transport(key, x.endpoint, h)
}

// urlAt returns the URL of the request to an endpoint.
func (x *exchange) urlAt(e *endpoint, protocol route.Protocol) *url.URL {
	u := x.outbound.url()
	u.Scheme = "http"
	u.Host = e.address
	if protocol == route.HTTPS || protocol == route.H2 {
		u.Scheme = "https"
	}
	return u
}

const bufferSize = 32 << 10

type bufferPool struct{ pool sync.Pool }

func (p *bufferPool) Get() []byte {
	if b, ok := p.pool.Get().(*[bufferSize]byte); ok {
		return b[:]
	}
	return make([]byte, bufferSize)
}

func (p *bufferPool) Put(b []byte) { p.pool.Put((*[bufferSize]byte)(b)) }
