package router

import (
	"context"
	"crypto/tls"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/netip"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pires/go-proxyproto"
)

// A clientSet tracks listeners and client connections. Unlike http.Server, it includes upgraded
// connections.
type clientSet struct {
	limit   int
	created time.Time

	shedMu   sync.Mutex // acquired before mu
	nextShed time.Time

	mu        sync.Mutex
	listeners map[net.Listener]struct{}
	conns     map[*clientConn]clientKey
	held      map[clientKey]int // number of connections
	closed    bool
	gone      chan struct{} // closed once the set is closed and empty
	setGone   func()
}

func (cs *clientSet) init(limit int) {
	cs.limit = limit
	cs.created = time.Now()
	cs.listeners = map[net.Listener]struct{}{}
	cs.conns = map[*clientConn]clientKey{}
	cs.held = map[clientKey]int{}
	cs.gone = make(chan struct{})
	cs.setGone = sync.OnceFunc(func() { close(cs.gone) })
}

// change calls f with the lock held.
func (cs *clientSet) change(f func()) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	f()
	if cs.closed && len(cs.listeners) == 0 && len(cs.conns) == 0 {
		cs.setGone()
	}
}

func (cs *clientSet) addListener(l net.Listener) (ok bool) {
	cs.change(func() {
		ok = !cs.closed
		if ok {
			cs.listeners[l] = struct{}{}
		}
	})
	return ok
}

func (cs *clientSet) removeListener(l net.Listener) { cs.change(func() { delete(cs.listeners, l) }) }

func (cs *clientSet) closeListeners() {
	cs.change(func() {
		cs.closed = true
		for l := range cs.listeners {
			l.Close()
		}
	})
}

// add adds a connection, or moves it to another client. It reports whether there is room for it.
func (cs *clientSet) add(c *clientConn, client clientKey) (ok bool) {
	cs.change(func() {
		cs.forget(c)
		ok = !c.closed && cs.admits(client)
		if ok {
			cs.conns[c] = client
			cs.held[client]++
		}
	})
	return ok
}

// forget removes a connection, if it is in the set. The caller holds mu.
func (cs *clientSet) forget(c *clientConn) {
	client, ok := cs.conns[c]
	if !ok {
		return
	}
	delete(cs.conns, c)
	cs.held[client]--
	if cs.held[client] == 0 {
		delete(cs.held, client)
	}
}

func (cs *clientSet) count() int64 {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return int64(len(cs.conns))
}

func (cs *clientSet) list() []*clientConn {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	return slices.Collect(maps.Keys(cs.conns))
}

func (cs *clientSet) anyReadingHeader() bool {
	return slices.ContainsFunc(cs.list(), func(c *clientConn) bool { return c.state.Load() == connReadingHeader })
}

// A listener returns clientConns.
type listener struct {
	net.Listener
	server *Server
	scope  string
}

func (l *listener) Accept() (net.Conn, error) {
	for {
		raw, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		c := &clientConn{Conn: raw, raw: raw, set: &l.server.clients, scope: l.scope}
		c.setIdle()
		settings := l.server.settings.Load()
		peer := parsePeer(raw.RemoteAddr().String())
		if contains(settings.ProxyProtocol, peer) {
			// Require the header. If it were optional and the load balancer did not send one, the
			// load balancer's clients could forge their own. The header is read later, on the
			// connection's goroutine.
			c.Conn = proxyproto.NewConn(raw, proxyproto.WithPolicy(proxyproto.REQUIRE), proxyproto.SetReadHeaderTimeout(headerTimeout))
			c.unidentified.Store(settings)
		}
		c.set.shed()
		if c.set.add(c, newClientKey(peer, settings)) {
			return c, nil
		}
		raw.Close()
	}
}

// parsePeer parses an address with or without a port. It returns the zero Addr for other text.
func parsePeer(s string) netip.Addr {
	if ap, err := netip.ParseAddrPort(s); err == nil {
		return ap.Addr().Unmap().WithZone("")
	}
	a, _ := netip.ParseAddr(s)
	return a.Unmap().WithZone("")
}

func contains(prefixes []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(prefixes, func(p netip.Prefix) bool { return p.Contains(a) })
}

// The states of a clientConn.
const (
	connIdle int32 = iota
	connReadingHeader
	connActive
)

// A clientConn is a connection from a client, below TLS.
type clientConn struct {
	net.Conn
	raw         net.Conn // without the PROXY protocol
	set         *clientSet
	scope       string
	state       atomic.Int32
	hasDeadline atomic.Bool // the caller has set its own write deadline
	// idleSince is when the connection was accepted or its last request ended, relative to
	// set.created.
	idleSince atomic.Int64
	// unidentified holds the settings until the PROXY header has named the client.
	unidentified atomic.Pointer[Settings]
	closed       bool // guarded by set.mu
	login        loginSlot
}

func (c *clientConn) setIdle() {
	c.idleSince.Store(int64(time.Since(c.set.created)))
	c.state.Store(connIdle)
}

func clientConnOf(conn net.Conn) (*clientConn, bool) {
	if tc, ok := conn.(*tls.Conn); ok {
		conn = tc.NetConn()
	}
	c, ok := conn.(*clientConn)
	return c, ok
}

type connKey struct{}

// withConn is the http.Server's ConnContext. The server accepts only clientConns.
func withConn(ctx context.Context, conn net.Conn) context.Context {
	c, _ := clientConnOf(conn)
	return context.WithValue(ctx, connKey{}, c)
}

func connOf(ctx context.Context) *clientConn { return ctx.Value(connKey{}).(*clientConn) }

func trackState(conn net.Conn, state http.ConnState) {
	c, ok := clientConnOf(conn)
	switch {
	case ok && state == http.StateIdle:
		c.setIdle()
	case ok && state == http.StateActive:
		c.state.Store(connActive)
	}
}

func (c *clientConn) Read(p []byte) (int, error) {
	if settings := c.unidentified.Load(); settings != nil {
		c.unidentified.Store(nil)
		// RemoteAddr waits for the header.
		if !c.set.add(c, newClientKey(parsePeer(c.RemoteAddr().String()), settings)) {
			_ = c.Close() // nothing was delivered
			return 0, net.ErrClosed
		}
	}
	n, err := c.Conn.Read(p)
	if n > 0 {
		c.state.CompareAndSwap(connIdle, connReadingHeader)
	}
	return n, err
}

// Write fails if the client accepts no data for clientTimeout. It retries with shorter deadlines to
// detect progress: the kernel wakes a blocked writer only when much of the send buffer is free, and
// a slow client may need longer than clientTimeout to free that much.
func (c *clientConn) Write(p []byte) (int, error) {
	if c.hasDeadline.Load() {
		return c.Conn.Write(p)
	}
	const steps = 4
	for written, stalled := 0, 0; ; {
		_ = c.Conn.SetWriteDeadline(time.Now().Add(clientTimeout / steps)) // Write reports a closed connection
		n, err := c.Conn.Write(p[written:])
		written += n
		stalled++
		if n > 0 {
			stalled = 0
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) || stalled == steps || c.hasDeadline.Load() {
			return written, err
		}
	}
}

func (c *clientConn) SetDeadline(t time.Time) error {
	c.hasDeadline.Store(!t.IsZero())
	return c.Conn.SetDeadline(t)
}

func (c *clientConn) SetWriteDeadline(t time.Time) error {
	c.hasDeadline.Store(!t.IsZero())
	return c.Conn.SetWriteDeadline(t)
}

func (c *clientConn) CloseWrite() error { return closeWrite(c.raw) }

func (c *clientConn) Close() error {
	defer c.set.change(func() {
		c.closed = true
		c.set.forget(c)
	})
	c.login.close()
	return c.Conn.Close()
}

func closeWrite(c net.Conn) error {
	if cw, ok := c.(interface{ CloseWrite() error }); ok {
		return cw.CloseWrite()
	}
	return errors.ErrUnsupported
}
