package relay

import (
	"encoding/binary"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// MaxWaiting limits the connections that wait for their services. Further ones are reset.
const MaxWaiting = 2048

// acceptRetryDelay follows a failure such as the lack of file descriptors.
const acceptRetryDelay = 100 * time.Millisecond

// serveTCP relays the connections of a listener until it is closed. If the port has no target, each goes to
// its original destination.
func (s *server) serveTCP(listener *net.TCPListener, p Port) {
	for {
		client, err := listener.AcceptTCP()
		switch {
		case err == nil:
			s.active.Go(func() { s.relayTCP(client, p) })
		case errors.Is(err, net.ErrClosed):
			return
		default:
			time.Sleep(acceptRetryDelay)
		}
	}
}

func (s *server) relayTCP(client *net.TCPConn, p Port) {
	defer func() { _ = client.Close() }() // pass has reported any failure
	service, err := s.connect(client, p)
	if err != nil {
		reset(client)
		return
	}
	defer func() { _ = service.Close() }()

	var wg sync.WaitGroup
	wg.Go(func() { pass(service, client) })
	pass(client, service)
	wg.Wait()
}

var errTooManyWaiting = errors.New("too many connections are waiting")

func (s *server) connect(client *net.TCPConn, p Port) (*net.TCPConn, error) {
	select {
	case s.waiting <- struct{}{}:
		defer func() { <-s.waiting }()
	default:
		s.countRefusal()
		return nil, errTooManyWaiting
	}

	var err error
	if !p.Target.IsValid() {
		if p.Target, err = originalDestination(client); err != nil {
			return nil, err
		}
	}

	conn, err := s.dial("tcp4", addrOf(client.RemoteAddr()), addrOf(client.LocalAddr()), p)
	if err != nil {
		return nil, err
	}
	return conn.(*net.TCPConn), nil
}

// pass copies one direction of a connection, and then passes on how it has ended.
func pass(to, from *net.TCPConn) {
	if err := copyStream(to, from); err != nil {
		reset(to)
		reset(from)
		return
	}
	_ = to.CloseWrite() // the other direction notices a failure too
}

// smallMessage is the size below which a copy through a buffer is cheaper than splice(2).
const smallMessage = 4 << 10

// copyStream copies until the end of the stream. It changes to io.Copy, which splices, at the first large
// message.
func copyStream(to, from *net.TCPConn) error {
	buf := make([]byte, smallMessage)
	for {
		n, err := from.Read(buf)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}

		if _, err := to.Write(buf[:n]); err != nil {
			return err
		}
		if n == len(buf) {
			_, err := io.Copy(to, from)
			return err
		}
	}
}

// reset aborts a connection, so that its peer does not take truncated data for complete.
func reset(conn *net.TCPConn) {
	_ = conn.SetLinger(0) // it may be closed already
	_ = conn.Close()
}

// originalDestination returns the address that a client has dialed before the table redirected it.
func originalDestination(conn *net.TCPConn) (netip.AddrPort, error) {
	raw, err := conn.SyscallConn()
	if err != nil {
		return netip.AddrPort{}, err
	}

	var value *unix.IPv6Mreq // is as large as a sockaddr_in, for which package unix has no getter
	var valueErr error
	err = raw.Control(func(fd uintptr) {
		value, valueErr = unix.GetsockoptIPv6Mreq(int(fd), unix.SOL_IP, unix.SO_ORIGINAL_DST)
	})
	if err := errors.Join(err, valueErr); err != nil {
		return netip.AddrPort{}, err
	}

	sockaddr := value.Multiaddr
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte(sockaddr[4:8])), binary.BigEndian.Uint16(sockaddr[2:4])), nil
}
