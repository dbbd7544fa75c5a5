package identity

import (
	"context"
	"errors"
	"fmt"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// A DialFunc connects to an address, like (*net.Dialer).DialContext.
type DialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

// Timeouts for detecting a dead host. A connection fails if sent data stays unacknowledged for
// userTimeout, or if three keepalive probes go unanswered.
const (
	userTimeout       = 3 * time.Second
	dialTimeout       = 3 * time.Second
	keepaliveInterval = time.Second
	keepalives        = 3
)

// Client machines sleep and change networks, so they get longer timeouts.
const (
	clientKeepaliveInterval = 15 * time.Second
	clientUserTimeout       = time.Minute
)

func nodeKeepalive() net.KeepAliveConfig {
	return net.KeepAliveConfig{Enable: true, Idle: keepaliveInterval, Interval: keepaliveInterval, Count: keepalives}
}

// TCPDialer returns a DialFunc that uses the host network.
func TCPDialer() DialFunc {
	d := &net.Dialer{Timeout: dialTimeout, KeepAliveConfig: nodeKeepalive(), Control: control}
	return d.DialContext
}

// ListenTCP listens on the host network.
func ListenTCP(ctx context.Context, addr string) (net.Listener, error) {
	c := net.ListenConfig{KeepAliveConfig: nodeKeepalive(), Control: control}
	l, err := c.Listen(ctx, "tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen: %w", err)
	}
	return l, nil
}

// control sets socket options, which accepted connections inherit.
func control(_, _ string, raw syscall.RawConn) error {
	return setUserTimeout(raw, userTimeout)
}

func setUserTimeout(raw syscall.RawConn, d time.Duration) error {
	var err error
	cerr := raw.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(d.Milliseconds()))
	})
	if err = errors.Join(cerr, err); err != nil {
		return fmt.Errorf("set TCP_USER_TIMEOUT: %w", err)
	}
	return nil
}

// relaxTimeouts lengthens the timeouts unless the connection is from a node. Errors are ignored,
// because the only consequence is that the connection keeps the shorter timeouts.
func relaxTimeouts(c net.Conn, node bool) {
	t, ok := c.(*net.TCPConn)
	if !ok || node {
		return
	}
	_ = t.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: clientKeepaliveInterval, Interval: clientKeepaliveInterval, Count: keepalives})
	if raw, err := t.SyscallConn(); err == nil {
		_ = setUserTimeout(raw, clientUserTimeout)
	}
}
