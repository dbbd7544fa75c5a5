package network

import (
	"errors"
	"fmt"
	"net/netip"

	"golang.org/x/sys/unix"
)

// Listeners returns the addresses of the listening TCP sockets in a network namespace. The programs
// in the namespace do not notice the query.
func (p *Namespaces) Listeners(name string) ([]netip.AddrPort, error) {
	socket, err := p.openDiag(name)
	if err != nil {
		return nil, err
	}
	defer socket.Close()

	all, err := tcpSockets(socket, listening)
	if err != nil {
		return nil, fmt.Errorf("list sockets of %s: %w", name, err)
	}

	var out []netip.AddrPort
	for _, s := range all {
		source := s.sockID[4:] // after the two ports
		addr := netip.AddrFrom16([16]byte(source)).Unmap()
		if s.family == unix.AF_INET {
			addr = netip.AddrFrom4([4]byte(source))
		}
		out = append(out, netip.AddrPortFrom(addr, s.port))
	}
	return out, nil
}

// UDPSockets returns the addresses of the unconnected UDP sockets in a network namespace. Clients
// have such sockets too. It returns errors.ErrUnsupported if the kernel lacks the module udp_diag.
func (p *Namespaces) UDPSockets(name string) ([]netip.AddrPort, error) {
	socket, err := p.openDiag(name)
	if err != nil {
		return nil, err
	}
	defer socket.Close()

	var out []netip.AddrPort
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		err := forEachSocketAt(socket, family, unix.IPPROTO_UDP, bound, func(addr netip.AddrPort, _, _ uint32) {
			out = append(out, addr)
		})
		if errors.Is(err, unix.ENOENT) {
			err = errors.ErrUnsupported
		}
		if err != nil {
			return nil, fmt.Errorf("list UDP sockets of %s: %w", name, err)
		}
	}
	return out, nil
}
