package router

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"time"
)

// tunnelBufferSize is a quarter of io.Copy's buffer size, because most WebSockets are idle most of
// the time.
const tunnelBufferSize = 8 << 10

// Hijack is called by ReverseProxy after the backend has responded with status 101.
func (x *exchange) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, rw, err := x.control.Hijack()
	if err != nil {
		return nil, nil, err
	}
	x.beginResponse(http.StatusSwitchingProtocols)
	early, _ := rw.Peek(rw.Reader.Buffered()) // cannot fail
	return &tunnel{Conn: conn, x: x, early: bytes.Clone(early)}, rw, nil
}

// A tunnel is the client's side of an upgraded connection.
type tunnel struct {
	net.Conn
	x     *exchange
	early []byte // sent by the client before the response; ReverseProxy would drop it
}

func (t *tunnel) Read(p []byte) (n int, err error) {
	if len(t.early) > 0 {
		n = copy(p, t.early)
		t.early = t.early[n:]
	} else if n, err = t.Conn.Read(p); errors.Is(err, io.EOF) {
		go t.x.linger() // in case the backend ignores the end of its input
	}
	t.x.countReceived(n)
	return n, err
}

func (t *tunnel) Write(p []byte) (int, error) {
	n, err := t.Conn.Write(p)
	t.x.countSent(n)
	return n, err
}

func (t *tunnel) ReadFrom(r io.Reader) (int64, error) { return copyTunnel(t, r) }
func (t *tunnel) WriteTo(w io.Writer) (int64, error)  { return copyTunnel(w, t) }

func copyTunnel(w io.Writer, r io.Reader) (int64, error) {
	// The wrappers hide ReadFrom and WriteTo, which io.CopyBuffer would otherwise call recursively.
	return io.CopyBuffer(struct{ io.Writer }{w}, struct{ io.Reader }{r}, make([]byte, tunnelBufferSize))
}

// CloseWrite forwards the backend's EOF to the client, and limits the wait for the client to finish
// sending.
func (t *tunnel) CloseWrite() error {
	return errors.Join(t.SetReadDeadline(time.Now().Add(clientTimeout)), closeWrite(t.Conn))
}
