package network

import (
	"fmt"

	"github.com/vishvananda/netlink"
)

// Connections returns the established TCP connections in a network namespace. The incoming ones are those
// whose local port has a listener.
func (p *Namespaces) Connections(name string) (incoming, outgoing []Connection, _ error) {
	socket, err := p.openDiag(name)
	if err != nil {
		return nil, nil, err
	}
	defer socket.Close()

	all, err := tcpSockets(socket, listening|1<<netlink.TCP_ESTABLISHED)
	if err != nil {
		return nil, nil, fmt.Errorf("list sockets of %s: %w", name, err)
	}

	listens := map[uint16]bool{}
	for _, s := range all {
		if s.state == netlink.TCP_LISTEN {
			listens[s.port] = true
		}
	}
	for _, s := range all {
		switch {
		case s.state == netlink.TCP_LISTEN:
		case listens[s.port]:
			incoming = append(incoming, s.connection())
		default:
			outgoing = append(outgoing, s.connection())
		}
	}
	return incoming, outgoing, nil
}
