// Package hostnet opens an agent's sockets on the host's network. The Network interface lets the
// simulation replace that network.
package hostnet

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"syscall"

	"github.com/skein-dev/skein/agent/auth/identity"
)

// Network opens connections to other hosts and accepts connections from them.
type Network interface {
	Listen(ctx context.Context, addr netip.AddrPort) (net.Listener, error)
	ListenPacket(ctx context.Context, addr netip.AddrPort) (net.PacketConn, error)
	// ListenLocal listens on a Unix socket at path that only root can open.
	ListenLocal(ctx context.Context, path string) (net.Listener, error)
	// Dial opens a stream connection. network is "tcp".
	Dial(ctx context.Context, network, addr string) (net.Conn, error)
	// DialPacket opens a connected datagram socket, which reports refused packets as errors.
	DialPacket(ctx context.Context, addr netip.AddrPort) (net.Conn, error)
	// ProbeTCP reports whether the kernel at addr responds, by either accepting or refusing a
	// connection.
	ProbeTCP(ctx context.Context, addr netip.AddrPort) bool
}

// Kernel is the host's real Network.
type Kernel struct{}

// Listen implements Network.
func (Kernel) Listen(ctx context.Context, addr netip.AddrPort) (net.Listener, error) {
	return identity.ListenTCP(ctx, addr.String())
}

// ListenPacket implements Network.
func (Kernel) ListenPacket(ctx context.Context, addr netip.AddrPort) (net.PacketConn, error) {
	return new(net.ListenConfig).ListenPacket(ctx, "udp", addr.String())
}

// ListenLocal implements Network.
func (Kernel) ListenLocal(ctx context.Context, path string) (net.Listener, error) {
	return listenUnix(ctx, path)
}

// Dial implements Network.
func (Kernel) Dial(ctx context.Context, network, addr string) (net.Conn, error) {
	return identity.TCPDialer()(ctx, network, addr)
}

// DialPacket implements Network.
func (Kernel) DialPacket(ctx context.Context, addr netip.AddrPort) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "udp", addr.String())
}

// ProbeTCP implements Network.
func (Kernel) ProbeTCP(ctx context.Context, addr netip.AddrPort) bool {
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", addr.String())
	if err == nil {
		_ = conn.Close() // only a probe
		return true
	}
	return errors.Is(err, syscall.ECONNREFUSED)
}

// listenUnix listens on a Unix socket that only root can open.
func listenUnix(ctx context.Context, path string) (net.Listener, error) {
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create socket directory: %w", err)
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("remove old socket: %w", err)
	}
	l, err := new(net.ListenConfig).Listen(ctx, "unix", path)
	if err != nil {
		return nil, fmt.Errorf("listen: %w", err)
	}
	if err := os.Chmod(path, 0o600); err != nil {
		return nil, errors.Join(fmt.Errorf("restrict socket permissions: %w", err), l.Close())
	}
	return l, nil
}
