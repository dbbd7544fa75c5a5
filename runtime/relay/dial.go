package relay

import (
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// MaxWait is how long a connection waits for its service, which may be asleep or in a trial.
const MaxWait = 2 * time.Minute

// The relay uses these source ports together with a client's own address. They lie above Linux's ephemeral
// ports, so the kernel does not take the relay's connection for one of the client's.
const (
	firstSourcePort = 61000
	sourcePorts     = 1<<16 - firstSourcePort
	// sourcePortTries is the number of ports in use after which the kernel chooses one.
	sourcePortTries = 8
)

// dial connects to the target of a port on behalf of a client that has dialed an address of the host.
func (s *server) dial(network string, client, dialed netip.Addr, p Port) (net.Conn, error) {
	source := s.sourceFor(client, dialed, p)
	if source == client {
		for range sourcePortTries {
			port := firstSourcePort + s.lastPort.Add(1)%sourcePorts
			conn, err := dialFrom(network, netip.AddrPortFrom(source, uint16(port)), p.Target)
			if !errors.Is(err, unix.EADDRINUSE) && !errors.Is(err, unix.EADDRNOTAVAIL) {
				return conn, err
			}
		}
	}
	return dialFrom(network, netip.AddrPortFrom(source, 0), p.Target)
}

// dialFrom connects from an address that need not be the host's.
func dialFrom(network string, source, target netip.AddrPort) (net.Conn, error) {
	dialer := net.Dialer{Timeout: MaxWait, LocalAddr: net.UDPAddrFromAddrPort(source)}
	options := []option{{unix.SOL_IP, unix.IP_TRANSPARENT}}
	if network == "tcp4" {
		dialer.LocalAddr = net.TCPAddrFromAddrPort(source)
		// These let connections to different frontends share a source port.
		options = append(options, option{unix.SOL_IP, unix.IP_BIND_ADDRESS_NO_PORT}, option{unix.SOL_SOCKET, unix.SO_REUSEADDR})
	}

	dialer.Control = enable(options...)
	return dialer.Dial(network, target.String())
}

// An option is a boolean socket option.
type option struct{ level, name int }

// enable returns a function that sets options on a new socket.
func enable(options ...option) func(_, _ string, c syscall.RawConn) error {
	return func(_, _ string, c syscall.RawConn) error {
		var errs []error
		err := c.Control(func(fd uintptr) {
			for _, o := range options {
				errs = append(errs, unix.SetsockoptInt(int(fd), o.level, o.name, 1))
			}
		})
		return errors.Join(append(errs, err)...)
	}
}
