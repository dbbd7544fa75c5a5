package identity

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// handshakeTimeout limits the time for the TLS handshake and for a listener to accept the
// connection afterward.
const handshakeTimeout = 5 * time.Second

// A Mux multiplexes protocols on one port. No client data reaches a listener until TLS 1.3 and a
// single protocol are negotiated and, for node protocols, the peer's certificate is verified.
type Mux struct {
	base       net.Listener
	id         *Identity
	verify     Verify
	log        *slog.Logger
	configs    map[string]*tls.Config // by ALPN name
	generation string                 // suffix of node protocol names
	handshakes *connLimiter           // limits handshakes in flight
	anonymous  *connLimiter           // limits connections without a node certificate
	joins      joinLimiter
	logLimit   *rate.Limiter // keeps a port scan from filling the disk
	handOff    atomic.Pointer[HandOff]

	mu        sync.Mutex
	stopped   bool
	listeners map[string]*listener
	conns     map[*Conn]struct{} // open connections from nodes
}

// NewMux returns a Mux that accepts from l. Run closes l when it returns.
func NewMux(l net.Listener, id *Identity, verify Verify, logger *slog.Logger) *Mux {
	m := &Mux{
		base: l, id: id, verify: verify, log: logger.With("component", "port"),
		configs:    map[string]*tls.Config{},
		handshakes: newConnLimiter(maxHandshakes, maxHandshakesPerHost),
		anonymous:  newConnLimiter(maxAnonymous, maxAnonymousPerHost),
		joins:      joinLimiter{hosts: map[string]*rate.Limiter{}},
		logLimit:   rate.NewLimiter(1, 20),
		listeners:  map[string]*listener{},
		conns:      map[*Conn]struct{}{},
	}
	m.generation = id.Generation().suffix()
	for _, p := range []string{ProtoRaft, ProtoGossip, ProtoNode} {
		m.configs[p+m.generation] = id.serverConfig(p, p+m.generation, verify)
	}
	m.configs[ProtoJoin] = id.serverConfig(ProtoJoin, ProtoJoin, verify)
	for _, p := range []string{alpnH2, alpnHTTP1, ""} {
		m.configs[p] = id.serverConfig(ProtoClient, p, verify)
	}
	return m
}

// Listener returns the listener for a protocol. It yields *Conn for node protocols and ProtoJoin,
// and a bare *tls.Conn for ProtoClient so that net/http can detect h2. Connections are rejected
// while a protocol has no open listener. Calling Listener again reopens a closed one.
func (m *Mux) Listener(proto string) net.Listener {
	m.mu.Lock()
	defer m.mu.Unlock()
	if l, ok := m.listeners[proto]; ok {
		return l
	}
	l := &listener{mux: m, proto: proto, conns: make(chan net.Conn), done: make(chan struct{})}
	if m.stopped {
		l.closed = true
		close(l.done)
		return l
	}
	m.listeners[proto] = l
	return l
}

// Run accepts connections until ctx is done, then closes the port, the listeners and all node
// connections. It returns an error if the port fails.
func (m *Mux) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer context.AfterFunc(ctx, func() { _ = m.base.Close() })()
	var handshakes sync.WaitGroup
	defer func() {
		cancel()
		_ = m.base.Close() // may already be closed
		m.stop()
		handshakes.Wait()
	}()
	for backoff := time.Duration(0); ; {
		c, err := m.base.Accept()
		switch {
		case err == nil:
			backoff = 0
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, net.ErrClosed):
			return fmt.Errorf("accept on %s: %w", m.base.Addr(), err)
		default: // out of file descriptors, or the client already disconnected
			backoff = min(max(2*backoff, 5*time.Millisecond), time.Second)
			m.log.Warn("accept failed", "err", err)
			if !sleep(ctx, backoff) {
				return nil
			}
			continue
		}
		host := limitKey(c.RemoteAddr())
		if !m.handshakes.acquire(host) {
			m.logRejected(host, errors.New("too many concurrent handshakes"))
			_ = c.Close()
			continue
		}
		handshakes.Go(func() {
			defer m.handshakes.release(host)
			m.serve(ctx, c, host)
		})
	}
}

// stop closes all listeners and node connections.
func (m *Mux) stop() {
	m.mu.Lock()
	m.stopped = true
	listeners := m.listeners
	conns := m.conns
	m.listeners = map[string]*listener{}
	m.conns = map[*Conn]struct{}{}
	m.mu.Unlock()
	for _, l := range listeners {
		_ = l.Close()
	}
	for c := range conns {
		c.abort()
	}
}

// Recheck verifies every open node connection again and closes those that are no longer authorized.
// Call it after nodes are removed.
func (m *Mux) Recheck() {
	m.mu.Lock()
	open := slices.Collect(maps.Keys(m.conns))
	m.mu.Unlock()
	for _, c := range open {
		if err := m.verify(c.peer, c.key, c.proto); err != nil {
			m.log.Info("closing unauthorized connection", "node", c.peer, "addr", c.RemoteAddr(), "proto", c.proto, "err", err)
			c.abort()
		}
	}
}

// serve performs the handshake and passes the connection to its listener.
func (m *Mux) serve(ctx context.Context, conn net.Conn, host string) {
	c := &limitedConn{Conn: conn, recording: true}
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	defer cancel()
	var proto, alpn string
	config := baseTLSConfig()
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (conf *tls.Config, err error) {
		c.recording = false
		if slices.Equal(hello.SupportedProtos, []string{ProtoMirror + m.generation}) && m.handOff.Load() != nil {
			c.muted = true
			return nil, errHandedOff
		}
		c.received = nil
		if proto, alpn, err = negotiate(hello.SupportedProtos, m.generation); err != nil {
			return nil, err
		}
		if !m.serves(proto) {
			return nil, errNotServed
		}
		if proto == ProtoJoin && !m.joins.allow(host, time.Now()) {
			return nil, errJoinRateLimited
		}
		return m.configs[alpn], nil
	}
	t := tls.Server(c, config)
	if err := t.HandshakeContext(ctx); err != nil {
		if c.muted {
			if err := (*m.handOff.Load())(conn, c.received); err != nil {
				m.log.Debug("cannot hand off a connection", "addr", host, "err", err)
			}
		} else if !errors.Is(err, io.EOF) { // an immediate EOF is another node's liveness probe
			m.logRejected(host, err)
		}
		replyToPlainHTTP(err)
		_ = c.Close()
		return
	}
	if got := t.ConnectionState().NegotiatedProtocol; got != alpn || proto == "" {
		m.logRejected(host, fmt.Errorf("negotiated protocol %q, expected %q", got, alpn))
		_ = c.Close()
		return
	}
	relaxTimeouts(conn, nodeProto(proto))
	if !nodeProto(proto) {
		if !m.anonymous.acquire(host) {
			m.logRejected(host, errTooManyConns)
			_ = c.Close()
			return
		}
		c.release = func() { m.anonymous.release(host) }
	}
	if err := m.deliver(ctx, proto, t); err != nil {
		m.logRejected(host, err)
		_ = c.Close()
	}
}

func (m *Mux) serves(proto string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, ok := m.listeners[proto]
	return ok
}

// deliver passes the connection to the protocol's listener and waits until it is accepted.
func (m *Mux) deliver(ctx context.Context, proto string, t *tls.Conn) error {
	var c net.Conn = t
	m.mu.Lock()
	l, ok := m.listeners[proto]
	if ok && proto != ProtoClient {
		nodeConn := newConn(t, proto, nil)
		nodeConn.closed = func() { m.untrack(nodeConn) }
		if nodeProto(proto) {
			m.conns[nodeConn] = struct{}{}
		}
		c = nodeConn
	}
	m.mu.Unlock()
	if !ok {
		return errNotServed
	}
	select {
	case l.conns <- c:
		return nil
	case <-l.done:
	case <-ctx.Done():
	}
	if nodeConn, ok := c.(*Conn); ok {
		m.untrack(nodeConn)
	}
	return fmt.Errorf("%s: listener is not accepting connections", proto)
}

func (m *Mux) untrack(c *Conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.conns, c)
}

func (m *Mux) logRejected(host string, err error) {
	if m.logLimit.Allow() {
		m.log.Info("connection refused", "addr", host, "err", err)
	}
}

// replyToPlainHTTP sends an error response to a client that uses HTTP without TLS.
func replyToPlainHTTP(err error) {
	var plain tls.RecordHeaderError
	if !errors.As(err, &plain) || plain.Conn == nil {
		return
	}
	for _, method := range []string{"GET /", "POST ", "HEAD ", "PUT /", "PRI *", "OPTIO", "DELET", "PATCH"} {
		if string(plain.RecordHeader[:]) == method {
			_ = plain.Conn.SetWriteDeadline(time.Now().Add(time.Second))
			_, _ = io.WriteString(plain.Conn, "HTTP/1.0 400 Bad Request\r\n"+
				"Content-Type: text/plain\r\n"+
				"Connection: close\r\n"+
				"\r\n"+
				"skein: this port requires TLS: use https://\n")
			return
		}
	}
}

// A listener accepts the connections of one protocol.
type listener struct {
	mux    *Mux
	proto  string
	conns  chan net.Conn
	done   chan struct{}
	closed bool // guarded by mux.mu
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
		return nil, &net.OpError{Op: "accept", Net: l.Addr().Network(), Addr: l.Addr(), Err: net.ErrClosed}
	}
}

// Close stops serving the protocol. The port stays open.
func (l *listener) Close() error {
	l.mux.mu.Lock()
	defer l.mux.mu.Unlock()
	if l.closed {
		return nil
	}
	l.closed = true
	if l.mux.listeners[l.proto] == l {
		delete(l.mux.listeners, l.proto)
	}
	close(l.done)
	return nil
}

func (l *listener) Addr() net.Addr { return l.mux.base.Addr() }

// sleep waits for d. It returns false if ctx is done first.
func sleep(ctx context.Context, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
		return true
	case <-ctx.Done():
		return false
	}
}
