package podapi

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/net/websocket"
)

const (
	// idleTimeout closes an upgraded connection without traffic. It equals the kubelet's default.
	idleTimeout = 4 * time.Hour
	// streamCreationTimeout limits how long a SPDY client may take to open its streams.
	streamCreationTimeout = 30 * time.Second
	// lingerTimeout limits how long a client may take to read the remaining output.
	lingerTimeout = 30 * time.Second
)

// upgraded calls serve, which may hijack the connection, and ties the connection to the request's
// context. net/http neither cancels the context when a hijacked connection breaks, nor closes
// the connection when the context ends. A command would then outlive its client, and a stream would
// outlive the client's permission.
func upgraded(w http.ResponseWriter, r *http.Request, serve func(http.ResponseWriter, *http.Request)) {
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	conn := &clientConn{cancel: cancel}
	stop := func() bool { return false }
	serve(hijacker{w, func() (net.Conn, error) {
		raw, buffered, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return nil, err
		}
		conn.Conn = raw
		conn.in = buffered.Reader
		stop = context.AfterFunc(r.Context(), func() { _ = raw.Close() })
		return conn, raw.SetDeadline(time.Time{})
	}}, r.WithContext(ctx))
	if conn.Conn == nil {
		return
	}
	// Closing a socket that still receives data resets it, and the client loses unread output.
	_ = conn.Close()                      // always nil
	_, _ = io.Copy(io.Discard, conn.Conn) // until the client closes its side
	_ = conn.Conn.Close()
	stop()
}

// hijacker is a ResponseWriter that hands out the connection that hijack returns. It has no Unwrap
// method, because the streaming libraries would use that to bypass it.
type hijacker struct {
	http.ResponseWriter
	hijack func() (net.Conn, error)
}

// Hijack implements http.Hijacker.
func (h hijacker) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, err := h.hijack()
	if err != nil {
		return nil, nil, err
	}
	return conn, bufio.NewReadWriter(bufio.NewReader(conn), bufio.NewWriter(conn)), nil
}

// A clientConn is a hijacked connection that cancels a context when it fails or is closed.
type clientConn struct {
	net.Conn
	in      io.Reader // Conn, preceded by the data that the HTTP server has buffered
	cancel  context.CancelFunc
	closing sync.Once
}

func (c *clientConn) Read(p []byte) (int, error) {
	n, err := c.in.Read(p)
	if err != nil {
		c.cancel()
	}
	return n, err
}

func (c *clientConn) Write(p []byte) (int, error) {
	n, err := c.Conn.Write(p)
	if err != nil {
		c.cancel()
	}
	return n, err
}

// Close ends the output and gives the client lingerTimeout to disconnect.
func (c *clientConn) Close() error {
	c.closing.Do(func() {
		c.cancel()
		time.AfterFunc(lingerTimeout, func() { _ = c.Conn.Close() })
		if half, ok := c.Conn.(interface{ CloseWrite() error }); !ok || half.CloseWrite() != nil {
			_ = c.Conn.Close()
		}
	})
	return nil
}

// serveWebSocket upgrades a request to the first of the client's subprotocols that is supported,
// and calls serve. The empty string stands for a client that requests none.
func serveWebSocket(w http.ResponseWriter, r *http.Request, supported []string, serve func(ws *websocket.Conn, protocol string)) {
	var selected string
	websocket.Server{
		Handshake: func(config *websocket.Config, _ *http.Request) error {
			if len(config.Protocol) == 0 && slices.Contains(supported, "") {
				return nil
			}
			i := slices.IndexFunc(config.Protocol, func(p string) bool { return slices.Contains(supported, p) })
			if i < 0 {
				return errors.New("unsupported subprotocol")
			}
			selected = config.Protocol[i]
			config.Protocol = config.Protocol[i : i+1]
			return nil
		},
		Handler: func(ws *websocket.Conn) {
			ws.PayloadType = websocket.BinaryFrame
			serve(ws, selected)
			_ = ws.Close() // the client may have disconnected
		},
	}.ServeHTTP(w, r)
}
