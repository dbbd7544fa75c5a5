package gossiptest

import (
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

type packet struct {
	data []byte
	from netip.AddrPort
}

// packetConn is a datagram socket, connected if peer is set.
type packetConn struct {
	host         *Host
	local, peer  netip.AddrPort
	queue        chan packet
	refused      chan struct{}
	closed       chan struct{}
	once         sync.Once
	readDeadline deadline
	held         []packet // received while the host was frozen; guarded by net.mu
}

// ReadFromUDPAddrPort reads the next datagram, truncated to len(b).
func (c *packetConn) ReadFromUDPAddrPort(b []byte) (int, netip.AddrPort, error) {
	select {
	case <-c.closed:
		return 0, netip.AddrPort{}, c.fail("read", net.ErrClosed)
	case <-c.refused:
		return 0, netip.AddrPort{}, c.fail("read", syscall.ECONNREFUSED)
	case p := <-c.queue:
		return copy(b, p.data), p.from, nil
	default:
	}
	select {
	case <-c.closed:
		return 0, netip.AddrPort{}, c.fail("read", net.ErrClosed)
	case <-c.readDeadline.passed():
		return 0, netip.AddrPort{}, c.fail("read", os.ErrDeadlineExceeded)
	case <-c.refused:
		return 0, netip.AddrPort{}, c.fail("read", syscall.ECONNREFUSED)
	case p := <-c.queue:
		return copy(b, p.data), p.from, nil
	}
}

// WriteToUDPAddrPort sends a datagram.
func (c *packetConn) WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error) {
	select {
	case <-c.closed:
		return 0, c.fail("write", net.ErrClosed)
	case <-c.refused:
		return 0, c.fail("write", syscall.ECONNREFUSED)
	default:
	}
	var refused func()
	if c.peer.IsValid() {
		refused = func() {
			select {
			case c.refused <- struct{}{}:
			default:
			}
		}
	}
	c.host.net.send(c.local, netip.AddrPortFrom(to.Addr().Unmap(), to.Port()), b, refused)
	return len(b), nil
}

func (c *packetConn) fail(op string, err error) error {
	return &net.OpError{Op: op, Net: "udp", Err: err}
}

func (c *packetConn) ReadFrom(b []byte) (int, net.Addr, error) {
	n, from, err := c.ReadFromUDPAddrPort(b)
	if err != nil {
		return 0, nil, err
	}
	return n, net.UDPAddrFromAddrPort(from), nil
}

func (c *packetConn) WriteTo(b []byte, to net.Addr) (int, error) {
	addr, err := netip.ParseAddrPort(to.String())
	if err != nil {
		return 0, c.fail("write", err)
	}
	return c.WriteToUDPAddrPort(b, addr)
}

func (c *packetConn) Read(b []byte) (int, error) {
	n, _, err := c.ReadFromUDPAddrPort(b)
	return n, err
}

func (c *packetConn) Write(b []byte) (int, error) { return c.WriteToUDPAddrPort(b, c.peer) }

func (c *packetConn) Close() error {
	c.once.Do(func() {
		c.readDeadline.set(time.Time{})
		n := c.host.net
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(c.host.packets, c.local.Port())
		close(c.closed)
	})
	return nil
}

func (c *packetConn) LocalAddr() net.Addr              { return net.UDPAddrFromAddrPort(c.local) }
func (c *packetConn) RemoteAddr() net.Addr             { return net.UDPAddrFromAddrPort(c.peer) }
func (c *packetConn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *packetConn) SetWriteDeadline(time.Time) error { return nil } // writes never block
func (c *packetConn) SetReadDeadline(t time.Time) error {
	c.readDeadline.set(t)
	return nil
}

type listener struct {
	host   *Host
	port   uint16
	queue  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.closed:
		return nil, &net.OpError{Op: "accept", Net: "tcp", Err: net.ErrClosed}
	}
}

func (l *listener) Close() error {
	l.once.Do(func() {
		n := l.host.net
		n.mu.Lock()
		delete(l.host.listeners, l.port)
		close(l.closed)
		n.mu.Unlock()
		for {
			select {
			case c := <-l.queue:
				_ = c.Close()
			default:
				return
			}
		}
	})
	return nil
}

func (l *listener) Addr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.AddrPortFrom(l.host.addr, l.port))
}

// stream is one end of a connection.
type stream struct {
	net           *Network
	local, remote netip.AddrPort
	in            *inbox // data received by this end
	peer          *stream
	held          []byte    // written but held back by a cut link; guarded by net.mu
	inFlight      []segment // in transit to the peer; guarded by net.mu
	readDeadline  deadline
}

// segment is stream data with its arrival time.
type segment struct {
	due  time.Time
	data []byte // nil marks the end of the stream
}

func pair(n *Network, a, b netip.AddrPort) (*stream, *stream) {
	x := &stream{net: n, local: a, remote: b, in: newInbox()}
	y := &stream{net: n, local: b, remote: a, in: newInbox()}
	x.peer = y
	y.peer = x
	return x, y
}

func (s *stream) Read(b []byte) (int, error) {
	n, err := s.in.read(b, &s.readDeadline, s.frozen)
	if err != nil && !isEOF(err) {
		err = &net.OpError{Op: "read", Net: "tcp", Err: err}
	}
	return n, err
}

// frozen reports whether the reading process is paused.
func (s *stream) frozen() bool {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	return s.net.hosts[s.local.Addr()].frozen
}

func (s *stream) Write(b []byte) (int, error) {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	if err := s.in.broken(); err != nil {
		return 0, &net.OpError{Op: "write", Net: "tcp", Err: err}
	}
	s.held = append(s.held, b...)
	switch {
	case s.net.severed(s.local.Addr(), s.remote.Addr()):
		time.AfterFunc(streamTimeout, s.net.breakStuck)
		return len(b), nil
	case s.net.hosts[s.local.Addr()].frozen:
		return len(b), nil
	}
	s.deliver()
	return len(b), nil
}

// deliver transmits the held data. It must be called with net.mu held.
func (s *stream) deliver() {
	if len(s.held) > 0 {
		s.transmit(s.held)
		s.held = nil
	}
}

// transmit sends data to the peer, after everything already in transit. nil marks the end of the
// stream. It must be called with net.mu held.
func (s *stream) transmit(data []byte) {
	due := time.Now().Add(s.net.lag[[2]netip.Addr{s.local.Addr(), s.remote.Addr()}])
	if n := len(s.inFlight); n > 0 && due.Before(s.inFlight[n-1].due) {
		due = s.inFlight[n-1].due
	}
	s.inFlight = append(s.inFlight, segment{due, data})
	if due.After(time.Now()) {
		time.AfterFunc(time.Until(due), s.arrive)
		return
	}
	s.arriveLocked()
}

func (s *stream) arrive() {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	s.arriveLocked()
}

// arriveLocked must be called with net.mu held.
func (s *stream) arriveLocked() {
	for len(s.inFlight) > 0 && !s.inFlight[0].due.After(time.Now()) {
		if data := s.inFlight[0].data; data != nil {
			s.peer.in.put(data)
		} else {
			s.peer.in.end()
		}
		s.inFlight = s.inFlight[1:]
	}
}

func (s *stream) Close() error {
	s.readDeadline.set(time.Time{})
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	s.in.fail(net.ErrClosed)
	if !s.net.severed(s.local.Addr(), s.remote.Addr()) {
		s.transmit(nil)
	}
	delete(s.net.streams, s)
	return nil
}

func (s *stream) reset() error {
	s.net.mu.Lock()
	defer s.net.mu.Unlock()
	s.in.fail(net.ErrClosed)
	if !s.net.severed(s.local.Addr(), s.remote.Addr()) {
		s.peer.in.fail(syscall.ECONNRESET)
	}
	delete(s.net.streams, s)
	return nil
}

func (s *stream) LocalAddr() net.Addr              { return net.TCPAddrFromAddrPort(s.local) }
func (s *stream) RemoteAddr() net.Addr             { return net.TCPAddrFromAddrPort(s.remote) }
func (s *stream) SetDeadline(t time.Time) error    { return s.SetReadDeadline(t) }
func (s *stream) SetWriteDeadline(time.Time) error { return nil } // writes never block
func (s *stream) SetReadDeadline(t time.Time) error {
	s.readDeadline.set(t)
	return nil
}
