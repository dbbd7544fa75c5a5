package router

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http/httptrace"
	"syscall"

	"golang.org/x/sys/unix"
)

var errPeerClosed = errors.New("the backend closed the connection before the request was sent")

// An unsentError is a failure before any part of a request was sent.
type unsentError struct{ err error }

func (e *unsentError) Error() string { return e.err.Error() }
func (e *unsentError) Unwrap() error { return e.err }

func isUnsent(err error) bool {
	_, ok := errors.AsType[*unsentError](err)
	return ok
}

// A delivery tracks whether a non-idempotent HTTP/1 request has been sent, so that it can be
// retried safely if it has not.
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
	if d.conn, _ = conn.(*backendConn); d.conn != nil {
		d.conn.wrote.Store(false)
		d.conn.checkPeer.Store(true)
	}
}

// unsent reports whether a failed attempt wrote nothing. It is called after the transport has
// stopped writing.
func (d *delivery) unsent() bool { return d.conn != nil && !d.conn.wrote.Load() }

// peerClosed reports whether the kernel has received the end of the peer's stream.
func peerClosed(conn net.Conn) (closed bool) {
	sc, ok := conn.(syscall.Conn)
	if !ok {
		return false
	}
	if raw, err := sc.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // the write reports a closed descriptor
			fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}} //nolint:gosec // a descriptor
			n, err := unix.Poll(fds, 0)
			closed = err == nil && n > 0
		})
	}
	return closed
}
