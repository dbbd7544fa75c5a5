// Package outward dials addresses that users configure. It refuses loopback and link-local
// addresses, so that a setting cannot direct an agent to services on the agent's own host or to a
// cloud metadata service.
package outward

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"syscall"
	"time"
)

// Timeout limits the time to establish a connection.
const Timeout = 15 * time.Second

// ErrLocalAddress is returned for an address that is refused.
var ErrLocalAddress = errors.New("the server has a loopback or link-local address; use an address that other nodes can reach")

// Dial connects to address. It checks each IP address after name resolution, so that DNS cannot
// circumvent the check.
func Dial(ctx context.Context, network, address string) (net.Conn, error) {
	dialer := net.Dialer{Timeout: Timeout, Control: func(_, address string, _ syscall.RawConn) error { return check(address) }}
	return dialer.DialContext(ctx, network, address)
}

func check(address string) error {
	addr, err := netip.ParseAddrPort(address)
	if err != nil {
		return err
	}
	if ip := addr.Addr().Unmap(); ip.IsLoopback() || ip.IsLinkLocalUnicast() || ip.IsUnspecified() || ip.IsMulticast() {
		return ErrLocalAddress
	}
	return nil
}
