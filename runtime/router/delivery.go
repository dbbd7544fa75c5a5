package router

import (
	"crypto/tls"
	"errors"
	"net/http/httptrace"
)

var errPeerClosed = errors.New("the backend closed the connection before the request was sent")

// An unsentError is a failure before any part of a request reached the backend.
type unsentError struct{ err error }

func (e *unsentError) Error() string { return e.err.Error() }
func (e *unsentError) Unwrap() error { return e.err }

func isUnsent(err error) bool {
	_, ok := errors.AsType[*unsentError](err)
	return ok
}

// A delivery tracks whether an HTTP/1 request has been sent, so that it can be retried safely if it
// has not. It is needed for requests that are not idempotent, or whose body may be too large to
// send twice.
//
// A backend that is stopping closes its idle connections. The transport detects this on another
// goroutine, which runs late under load, and keeps writing requests to the closed connections until
// then. Even if the transport detects the close in time, it may fail the request instead of
// retrying it.
type delivery struct {
	conn   *backendConn
	reused bool
}

// gotConn is called for each connection that the transport tries. The transport tries another
// connection only if it wrote nothing to the previous one.
func (d *delivery) gotConn(info httptrace.GotConnInfo) {
	conn := info.Conn
	if tc, ok := conn.(*tls.Conn); ok {
		conn = tc.NetConn()
	}
	d.reused = info.Reused
	d.conn, _ = conn.(*backendConn)
	if d.conn != nil {
		d.conn.start.Store(d.conn.written.Load())
		d.conn.checkPeer.Store(true)
	}
}

// unsent reports whether the backend cannot have acted on a failed attempt. It is called after the
// transport has stopped writing.
//
// That is the case if nothing was written, or if the backend's FIN crossed the request on the
// network. A FIN acknowledges all data that has arrived, so one that acknowledges no part of the
// request was sent before the request arrived. A reset proves nothing: the backend may have read the
// request and then aborted the connection.
func (d *delivery) unsent() bool {
	c := d.conn
	if c == nil {
		return false
	}
	const syn = 1
	start := c.start.Load()
	acked := c.ackedAtEOF.Load()
	return c.written.Load() == start || acked > 0 && acked <= syn+start && !c.reset.Load()
}
