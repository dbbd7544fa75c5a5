package router

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/network/route"
)

// An endpoint is one address of a backend. It has its own connection pools, so that its connections
// can be closed without affecting other endpoints.
type endpoint struct {
	server  *Server
	addr    netip.AddrPort
	address string
	id      string   // value of the affinity cookie; the same on all nodes
	outside *Outside // nil for the endpoint of a Service
	added   time.Time
	ctx     context.Context // canceled when the endpoint is marked as down
	setDown context.CancelFunc

	connected atomic.Bool               // a connection has succeeded
	failed    atomic.Pointer[time.Time] // time of the last connection attempt if it failed, or nil

	mu         sync.Mutex
	transports map[route.Protocol]*http.Transport
	private    map[*http.Transport]struct{} // the pools of logins
	conns      map[*backendConn]struct{}
	active     int
	retired    bool
}

func newEndpoint(b *backend, addr netip.AddrPort) *endpoint {
	e := &endpoint{server: b.server, addr: addr, address: addr.String(), added: time.Now()}
	e.transports = map[route.Protocol]*http.Transport{}
	e.private = map[*http.Transport]struct{}{}
	e.conns = map[*backendConn]struct{}{}
	sum := sha256.Sum256([]byte(b.key + " " + e.address))
	e.id = hex.EncodeToString(sum[:12])
	e.ctx, e.setDown = context.WithCancel(context.Background())
	return e
}

// starting reports whether the endpoint may be a new Pod that has not opened its port yet.
func (e *endpoint) starting() bool { return !e.connected.Load() && time.Since(e.added) < listenTimeout }

func (e *endpoint) failing() bool {
	t := e.failed.Load()
	return t != nil && time.Since(*t) < failureBackoff
}

func (e *endpoint) downError() error {
	return fmt.Errorf("the node of endpoint %s is unreachable", e.address)
}

// acquire keeps the endpoint's connections open until release, even if it is retired.
func (e *endpoint) acquire() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.active++
}

func (e *endpoint) transport(p route.Protocol) *http.Transport {
	e.mu.Lock()
	defer e.mu.Unlock()
	t := e.transports[p]
	if t == nil {
		t = e.newTransport(p)
		e.transports[p] = t
	}
	return t
}

func (e *endpoint) addPrivate(t *http.Transport) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.private[t] = struct{}{}
}

// removePrivate closes the connections of a login's pool, each once it is idle.
func (e *endpoint) removePrivate(t *http.Transport) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.private, t)
	go t.CloseIdleConnections()
}

func (e *endpoint) release() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.active--
	if e.active == 0 && e.retired {
		e.closeConns()
	}
}

func (e *endpoint) restore() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.retired = false
}

// retire closes idle connections immediately and the others once their requests finish, because
// some servers do not exit while a connection is open. It reports whether the endpoint has no
// requests in progress.
func (e *endpoint) retire() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.retired = true
	unused := e.active == 0
	if unused {
		e.closeConns()
	}
	for _, t := range e.transports {
		go t.CloseIdleConnections() // it takes e.mu, and closing a TLS connection can block
	}
	for t := range e.private {
		go t.CloseIdleConnections()
	}
	return unused
}

// abort fails all requests in progress.
func (e *endpoint) abort() {
	e.setDown()
	e.mu.Lock()
	defer e.mu.Unlock()
	e.closeConns()
}

func (e *endpoint) closeConns() {
	for c := range e.conns {
		if tcp, ok := c.Conn.(*net.TCPConn); ok && e.ctx.Err() != nil {
			// Discard unsent data. Otherwise the kernel would deliver a failed request when the
			// node comes back.
			_ = tcp.SetLinger(0) // fails only if the connection is closed
		}
		c.Conn.Close()
	}
	clear(e.conns)
}

func (e *endpoint) newTransport(p route.Protocol) *http.Transport {
	alpn := "http/1.1"
	t := &http.Transport{
		Protocols:              new(http.Protocols),
		DisableCompression:     true,
		MaxIdleConnsPerHost:    maxIdlePerEndpoint,
		IdleConnTimeout:        backendIdleTimeout,
		ExpectContinueTimeout:  time.Second,
		MaxResponseHeaderBytes: maxResponseHeaderBytes,
		HTTP2:                  &http.HTTP2Config{MaxReceiveBufferPerStream: 1 << 20},
	}
	if p == route.H2C || p == route.H2 {
		// With HTTP/1 also enabled, the transport would not use HTTP/2 without TLS.
		t.Protocols.SetUnencryptedHTTP2(p == route.H2C)
		t.Protocols.SetHTTP2(p == route.H2)
		alpn = "h2"
		t.IdleConnTimeout = idleTimeout // GOAWAY makes it safe for the backend to close first
	} else {
		t.Protocols.SetHTTP1(true)
	}
	t.DialContext = func(ctx context.Context, _, _ string) (net.Conn, error) { return e.connect(ctx, nil) }
	t.DialTLSContext = func(ctx context.Context, _, _ string) (net.Conn, error) {
		if e.outside != nil {
			return e.connect(ctx, &tls.Config{ServerName: e.outside.Name, RootCAs: e.server.config.RootCAs(), NextProtos: []string{alpn}})
		}
		// Skip verification, because Pods have self-signed certificates with arbitrary names.
		return e.connect(ctx, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{alpn}}) //nolint:gosec // G402: see above
	}
	return t
}

func (e *endpoint) connect(ctx context.Context, config *tls.Config) (net.Conn, error) {
	x := exchangeOf(ctx)
	x.watchdog.addDial(1)
	defer x.watchdog.addDial(-1)
	dialCtx, cancel := context.WithTimeout(ctx, cmp.Or(x.rule.Options.ConnectTimeout, defaultConnectTimeout))
	defer cancel()
	defer context.AfterFunc(e.ctx, cancel)()

	conn, err := e.dial(dialCtx)
	if err == nil {
		e.connected.Store(true)
	}
	if err == nil && config != nil {
		tc := tls.Client(conn, config)
		if err = tc.HandshakeContext(dialCtx); err != nil {
			conn.Close()
			err = fmt.Errorf("TLS handshake with %s: %w", e.address, err)
		}
		conn = tc
	}
	switch {
	case err == nil:
		e.failed.Store(nil)
		return conn, nil
	case e.ctx.Err() != nil:
		err = e.downError()
	case ctx.Err() == nil:
		e.failed.Store(new(time.Now()))
	}
	return nil, &unsentError{err}
}

func (e *endpoint) dial(ctx context.Context) (net.Conn, error) {
	if err := e.ctx.Err(); err != nil {
		return nil, err
	}
	var d net.Dialer
	if source := e.server.settings.Load().Source; source.IsValid() && source.Is4() == e.addr.Addr().Is4() {
		d.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(source, 0))
		d.Control = deferPortChoice
	}
	raw, err := e.server.dial(&d, ctx, "tcp", e.address)
	if err != nil {
		return nil, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ctx.Err() != nil || e.retired && e.active == 0 {
		raw.Close()
		return nil, net.ErrClosed
	}
	c := &backendConn{Conn: raw, endpoint: e}
	e.conns[c] = struct{}{}
	return c, nil
}

// deferPortChoice lets connections to different endpoints share a source port. With a plain bind,
// all of the router's connections would have to fit in one range of ephemeral ports.
func deferPortChoice(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1) // only an optimization
	})
}
