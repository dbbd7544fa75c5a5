package router

import (
	"errors"
	"io"
	"net"
	"sync/atomic"
	"syscall"

	"golang.org/x/sys/unix"
)

// A backendConn is a connection to an endpoint, below TLS. It records what a delivery needs to know.
type backendConn struct {
	net.Conn
	endpoint *endpoint
	// checkPeer makes the next write fail if the backend has closed the connection.
	checkPeer atomic.Bool
	written   atomic.Uint64 // bytes that the kernel has accepted
	start     atomic.Uint64 // value of written when the latest delivery began
	// ackedAtEOF is the number of sequence numbers that the backend had acknowledged when its stream
	// ended, including that of the SYN. It is 0 until then, or if the number is unknown.
	ackedAtEOF atomic.Uint64
	// reset is set once a call has failed other than by an orderly close. The kernel reports a reset
	// to only one call, and further reads return io.EOF.
	reset atomic.Bool
}

func (c *backendConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	switch {
	case errors.Is(err, io.EOF):
		c.ackedAtEOF.CompareAndSwap(0, bytesAcked(c.Conn))
	case err != nil && !errors.Is(err, net.ErrClosed):
		c.reset.Store(true)
	}
	return n, err
}

// Write discards the rest of a request that the backend no longer accepts. A backend may respond
// and close the connection without reading the body, and after a failed write the transport would
// drop that response. If there is no response, the next read fails the request.
func (c *backendConn) Write(p []byte) (int, error) {
	if c.checkPeer.Load() {
		if peerClosed(c.Conn) {
			return 0, errPeerClosed
		}
		c.checkPeer.Store(false)
	}
	n, err := c.Conn.Write(p)
	written := c.written.Add(uint64(n))
	if err != nil && !errors.Is(err, syscall.EPIPE) && !errors.Is(err, net.ErrClosed) {
		c.reset.Store(true)
	}
	if written > c.start.Load() && (errors.Is(err, syscall.EPIPE) || errors.Is(err, syscall.ECONNRESET)) {
		return len(p), nil
	}
	return n, err
}

func (c *backendConn) CloseWrite() error { return closeWrite(c.Conn) }

func (c *backendConn) Close() error {
	c.endpoint.mu.Lock()
	delete(c.endpoint.conns, c)
	c.endpoint.mu.Unlock()
	return c.Conn.Close()
}

// peerClosed reports whether the kernel has received the end of the peer's stream.
func peerClosed(conn net.Conn) (closed bool) {
	withDescriptor(conn, func(fd int) {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLRDHUP}}, 0)
		closed = err == nil && n > 0
	})
	return closed
}

// bytesAcked returns the number of sequence numbers that the peer has acknowledged, or 0 if it is
// unknown.
func bytesAcked(conn net.Conn) (n uint64) {
	withDescriptor(conn, func(fd int) {
		if info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO); err == nil {
			n = info.Bytes_acked
		}
	})
	return n
}

// withDescriptor calls f if conn is an open socket.
func withDescriptor(conn net.Conn, f func(fd int)) {
	sc, ok := conn.(syscall.Conn)
	if !ok {
		return
	}
	if raw, err := sc.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { f(int(fd)) }) // fails only if the connection is closed
	}
}
