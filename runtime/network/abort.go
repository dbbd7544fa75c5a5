package network

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// A Connection has the addresses of a TCP socket. IPv4 addresses also stand for their mapped form.
type Connection struct{ Local, Remote netip.AddrPort }

// Abort closes established connections in a network namespace. Their programs get ECONNABORTED, even
// if they only read. Abort skips connections that do not exist. The error is [errors.ErrUnsupported]
// if the kernel lacks CONFIG_INET_DIAG_DESTROY.
func (p *Namespaces) Abort(name string, connections []Connection) error {
	socket, err := p.openDiag(name)
	if err != nil {
		return err
	}
	defer socket.Close()

	established, err := tcpSockets(socket, 1<<netlink.TCP_ESTABLISHED)
	if err != nil {
		return fmt.Errorf("list sockets of %s: %w", name, err)
	}

	selected := map[Connection]bool{}
	for _, c := range connections {
		selected[c] = true
	}
	for _, s := range established {
		if !selected[s.connection()] {
			continue
		}
		if err := s.destroy(socket); err != nil {
			return fmt.Errorf("abort connection of %s: %w", name, err)
		}
	}
	return nil
}

func (s *tcpSocket) connection() Connection {
	address := func(port, addr []byte) netip.AddrPort {
		ip := netip.AddrFrom16([16]byte(addr)).Unmap()
		if s.family == unix.AF_INET {
			ip = netip.AddrFrom4([4]byte(addr))
		}
		return netip.AddrPortFrom(ip, binary.BigEndian.Uint16(port))
	}

	id := s.sockID[:]
	return Connection{Local: address(id[0:], id[4:]), Remote: address(id[2:], id[20:])}
}

// destroy closes the socket, unless it is already closed. The request must include the cookie: the
// kernel would otherwise close the listener in place of a connection that has just ended.
func (s *tcpSocket) destroy(socket *nl.NetlinkSocket) error {
	header := [8]byte{s.family, unix.IPPROTO_TCP} // of struct inet_diag_req_v2
	req := nl.NewNetlinkRequest(unix.SOCK_DESTROY, unix.NLM_F_ACK)
	req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_SOCK_DIAG: {Socket: socket}}
	req.AddRawData(append(header[:], s.sockID[:]...))

	_, err := req.Execute(unix.NETLINK_SOCK_DIAG, 0)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESTALE) {
		return nil
	}
	return err
}
