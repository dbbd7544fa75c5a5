package api

import (
	"bufio"
	"context"
	"io"
	"net"
	"net/http"
	"sync"
)

// Agents talk to each other over HTTP/2, which cannot switch protocols. A WebSocket or SPDY request
// therefore travels as a POST with these headers. The response body holds the raw HTTP/1.1
// response, and after it the two bodies carry the bytes of the upgraded connection.
const (
	headerUpgrade = "Skein-Upgrade" // the protocol; also set in the response
	headerMethod  = "Skein-Method"  // the method of the original request
)

// upgradeTransport adds support for protocol upgrades to the transport between agents.
type upgradeTransport struct{ base http.RoundTripper }

func (t upgradeTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	out := r.Clone(r.Context())
	protocol := r.Header.Get("Upgrade")
	if protocol == "" {
		out.Header.Del(headerUpgrade) // a client may have set it
		return t.base.RoundTrip(out)
	}
	out.Header.Del("Connection")
	out.Header.Del("Upgrade")
	out.Header.Set(headerUpgrade, protocol)
	out.Header.Set(headerMethod, r.Method)
	body, send := io.Pipe()
	out.Method = http.MethodPost
	out.Body = body
	out.ContentLength = -1
	// The transport does not notice a cancellation while it waits for more of the request body.
	context.AfterFunc(r.Context(), func() { _ = send.CloseWithError(context.Canceled) }) // always returns nil
	outer, err := t.base.RoundTrip(out)
	if err != nil || outer.Header.Get(headerUpgrade) == "" {
		return outer, err
	}
	stream := &upgradedStream{Reader: bufio.NewReader(outer.Body), send: send, receive: outer.Body}
	resp, err := http.ReadResponse(stream.Reader, r)
	if err != nil {
		_ = stream.Close() // the stream has already failed
		return nil, err
	}
	if resp.StatusCode == http.StatusSwitchingProtocols {
		resp.Body = stream
	} else {
		resp.Body = struct {
			io.Reader
			io.Closer
		}{resp.Body, stream}
	}
	return resp, nil
}

// upgradedStream is the forwarding agent's end of an upgraded connection.
type upgradedStream struct {
	*bufio.Reader
	send    *io.PipeWriter
	receive io.Closer
}

func (s *upgradedStream) Write(p []byte) (int, error) { return s.send.Write(p) }

func (s *upgradedStream) Close() error {
	_ = s.send.Close() // always returns nil
	return s.receive.Close()
}

// acceptUpgrades restores the requests that upgradeTransport sends. It serves each one on an
// in-memory HTTP/1.1 connection, which next can hijack.
func (s *Server) acceptUpgrades(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		protocol := r.Header.Get(headerUpgrade)
		if protocol == "" {
			next.ServeHTTP(w, r)
			return
		}
		inner := &http.Request{Method: r.Header.Get(headerMethod), URL: r.URL, Host: r.Host, Header: r.Header.Clone()}
		inner.Header.Del(headerUpgrade)
		inner.Header.Del(headerMethod)
		inner.Header.Set("Connection", "Upgrade")
		inner.Header.Set("Upgrade", protocol)

		near, far := net.Pipe()
		defer func() { _ = near.Close() }() // always returns nil
		server := s.httpServer(s.recovered(next))
		server.BaseContext = func(net.Listener) context.Context { return r.Context() }
		server.SetKeepAlivesEnabled(false)       // later bytes come from the client and must never be parsed as a request of the peer
		_ = server.Serve(&singleConn{conn: far}) // returns at the second Accept, while the connection is served

		go func() {
			if inner.Write(near) == nil {
				_, _ = io.Copy(near, r.Body) // either side may end the connection
			}
			_ = near.Close() // always returns nil
		}()
		w.Header().Set(headerUpgrade, protocol)
		_, _ = io.Copy(flushWriter{w}, near) // either side may end the connection
	})
}

// singleConn is a listener that accepts one connection.
type singleConn struct {
	conn net.Conn
	once sync.Once
}

func (l *singleConn) Accept() (conn net.Conn, err error) {
	err = net.ErrClosed
	l.once.Do(func() {
		conn = l.conn
		err = nil
	})
	return conn, err
}

func (l *singleConn) Close() error { return nil }

func (l *singleConn) Addr() net.Addr { return l.conn.LocalAddr() }

type flushWriter struct{ w http.ResponseWriter }

func (f flushWriter) Write(p []byte) (int, error) {
	n, err := f.w.Write(p)
	if err == nil {
		err = http.NewResponseController(f.w).Flush()
	}
	return n, err
}
