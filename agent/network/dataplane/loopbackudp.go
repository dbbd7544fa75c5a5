package dataplane

import (
	"errors"
	"net"
	"net/netip"
	"sync"
	"time"

	"k8s.io/utils/lru"
)

const (
	// maxUDPSessions limits the sockets for one port. A DNS client uses a new session for each query,
	// so the least recently used session makes room for a new one.
	maxUDPSessions = 256
	udpIdleTimeout = 90 * time.Second // as in Docker's proxy
	maxDatagram    = 1 << 16
)

func listenUDP(at netip.AddrPort) (*net.UDPConn, error) {
	return net.ListenUDP("udp4", net.UDPAddrFromAddrPort(at))
}

// A udpSession identifies the socket through which a client's datagrams go to a target.
type udpSession struct{ client, target netip.AddrPort }

// proxyDatagrams relays datagrams between the clients of a socket and their target, until the socket is
// closed. It drops a datagram if target returns an invalid address.
func proxyDatagrams(clients *net.UDPConn, target func() netip.AddrPort) {
	var wg sync.WaitGroup
	defer wg.Wait()
	sessions := lru.NewWithEvictionFunc(maxUDPSessions, func(_ lru.Key, conn any) {
		_ = conn.(*net.UDPConn).Close() // it may be closed already
	})
	defer sessions.Clear()

	self := clients.LocalAddr().String()
	buf := make([]byte, maxDatagram)
	for {
		n, client, err := clients.ReadFromUDPAddrPort(buf)
		if errors.Is(err, net.ErrClosed) {
			return
		}
		session := udpSession{client, target()}
		if err != nil || !session.target.IsValid() || session.target.String() == self {
			continue
		}

		if conn, ok := sessions.Get(session); ok && sendDatagram(conn.(*net.UDPConn), buf[:n]) == nil {
			continue
		}
		sessions.Remove(session)
		conn, err := net.DialUDP("udp4", nil, net.UDPAddrFromAddrPort(session.target))
		if err != nil {
			continue
		}
		sessions.Add(session, conn)
		_ = sendDatagram(conn, buf[:n]) // UDP may lose datagrams
		wg.Go(func() { relayReplies(clients, client, conn) })
	}
}

// sendDatagram writes to a session's socket, and postpones its expiry.
func sendDatagram(conn *net.UDPConn, data []byte) error {
	if err := conn.SetReadDeadline(time.Now().Add(udpIdleTimeout)); err != nil {
		return err
	}
	_, err := conn.Write(data)
	return err
}

// relayReplies passes a session's replies to its client. It closes conn once that is idle or has failed.
func relayReplies(clients *net.UDPConn, client netip.AddrPort, conn *net.UDPConn) {
	defer func() { _ = conn.Close() }() // it may be closed already
	buf := make([]byte, maxDatagram)
	for {
		n, err := conn.Read(buf)
		if err != nil {
			return
		}
		if err := conn.SetReadDeadline(time.Now().Add(udpIdleTimeout)); err != nil {
			return
		}
		if _, err := clients.WriteToUDPAddrPort(buf[:n], client); err != nil {
			return
		}
	}
}
