package relay

import (
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"
	"k8s.io/utils/lru"
)

const (
	// maxUDPSessions limits the sockets for one port. A DNS client uses a new session for each query,
	// so the least recently used session makes room for a new one.
	maxUDPSessions = 1024
	udpIdleTimeout = 90 * time.Second // as in Docker's proxy
	maxDatagram    = 1 << 16
	maxControl     = 64 // the size of a datagram's control message
)

// buffers keeps idle sessions from having a buffer each.
var buffers = sync.Pool{New: func() any { return new([maxDatagram]byte) }}

// A udpSession identifies the socket through which a client's datagrams go to the target.
type udpSession struct {
	client netip.AddrPort
	dialed netip.Addr
}

// serveUDP relays datagrams between the clients of a port and its target, until the socket is closed.
func (s *server) serveUDP(clients *net.UDPConn, p Port) {
	sessions := lru.NewWithEvictionFunc(maxUDPSessions, func(_ lru.Key, conn any) {
		_ = conn.(*net.UDPConn).Close() // it may be closed already
	})
	defer sessions.Clear()

	buf := make([]byte, maxDatagram)
	control := make([]byte, maxControl)
	for {
		n, controlLen, _, client, err := clients.ReadMsgUDPAddrPort(buf, control)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			continue
		}

		session := udpSession{client: client, dialed: destinationOf(client.Addr(), control[:controlLen])}
		if conn, ok := sessions.Get(session); ok && send(conn.(*net.UDPConn), buf[:n]) == nil {
			continue
		}
		sessions.Remove(session)

		conn, err := s.dial("udp4", client.Addr(), session.dialed, p)
		if err != nil {
			continue
		}
		sessions.Add(session, conn)
		_ = send(conn.(*net.UDPConn), buf[:n]) // UDP may lose datagrams
		s.active.Go(func() { session.relayReplies(clients, conn.(*net.UDPConn)) })
	}
}

// send writes to a session's socket, and postpones its expiry.
func send(conn *net.UDPConn, data []byte) error {
	if err := conn.SetReadDeadline(time.Now().Add(udpIdleTimeout)); err != nil {
		return err
	}
	_, err := conn.Write(data)
	return err
}

// relayReplies passes a session's replies to its client. It closes conn once that is idle or has failed.
func (u udpSession) relayReplies(clients, conn *net.UDPConn) {
	defer func() { _ = conn.Close() }() // it may be closed already
	raw, err := conn.SyscallConn()
	if err != nil {
		return
	}

	control := sourceControl(u.dialed)
	relayOne := func(fd uintptr) (done bool) {
		buf := buffers.Get().(*[maxDatagram]byte)
		defer buffers.Put(buf)

		var n int
		if n, err = unix.Read(int(fd), buf[:]); err == nil {
			_, _, err = clients.WriteMsgUDPAddrPort(buf[:n], control, u.client)
		}
		return !errors.Is(err, unix.EAGAIN)
	}
	for raw.Read(relayOne) == nil && err == nil {
		err = conn.SetReadDeadline(time.Now().Add(udpIdleTimeout))
	}
}

// destinationOption makes a socket report the address to which each datagram was sent. A host has several,
// and the replies must come from that one.
func destinationOption(local netip.Addr) option {
	if local.Is4() {
		return option{unix.SOL_IP, unix.IP_PKTINFO}
	}
	return option{unix.SOL_IPV6, unix.IPV6_RECVPKTINFO}
}

func destinationOf(client netip.Addr, control []byte) netip.Addr {
	var dst net.IP
	if client.Is4() {
		var m ipv4.ControlMessage
		_ = m.Parse(control) // the kernel has written it
		dst = m.Dst
	} else {
		var m ipv6.ControlMessage
		_ = m.Parse(control)
		dst = m.Dst
	}

	addr, _ := netip.AddrFromSlice(dst)
	return addr.Unmap()
}

func sourceControl(source netip.Addr) []byte {
	if source.Is4() {
		return (&ipv4.ControlMessage{Src: source.AsSlice()}).Marshal()
	}
	return (&ipv6.ControlMessage{Src: source.AsSlice()}).Marshal()
}
