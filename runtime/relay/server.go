package relay

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// MaxSockets limits the ports of a relay.
const MaxSockets = 4096

// refusalMemory is how long a Status counts refused connections after the last one.
const refusalMemory = 10 * time.Minute

// A server has the sockets of a relay.
type server struct {
	config   atomic.Pointer[Config]
	visitors visitors
	lastPort atomic.Uint32
	waiting  chan struct{}  // has an element for each connection that waits for its service
	active   sync.WaitGroup // counts the sockets and connections

	mu          sync.Mutex
	open        map[Port]io.Closer
	refused     int
	lastRefusal time.Time
}

func newServer() *server {
	return &server{open: map[Port]io.Closer{}, waiting: make(chan struct{}, MaxWaiting)}
}

// configure opens and closes sockets to match cfg. TCP connections outlast their listeners.
func (s *server) configure(cfg *Config) Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !cfg.isEmpty() { // connections that were just accepted still need the addresses
		s.config.Store(cfg)
	}

	ports := cfg.Ports
	if cfg.Held.IsValid() {
		ports = append([]Port{{Socket: Socket{Addr: cfg.Held}}}, ports...)
	}
	wanted := map[Port]bool{}
	for _, p := range ports {
		wanted[p] = true
	}
	for p, socket := range s.open {
		if !wanted[p] {
			_ = socket.Close() // nothing is buffered
			delete(s.open, p)
		}
	}

	if time.Since(s.lastRefusal) > refusalMemory {
		s.refused = 0
	}
	status := Status{Refused: s.refused}
	for _, p := range ports {
		if s.open[p] != nil {
			continue
		}
		if err := s.listen(p); err != nil {
			status.Unbound = append(status.Unbound, Unbound{Port: p, Reason: reason(err)})
		}
	}
	return status
}

var errTooManySockets = errors.New("the relay has reached its limit of ports")

// listen opens and serves a port. The caller holds mu.
func (s *server) listen(p Port) error {
	if len(s.open) >= MaxSockets {
		return errTooManySockets
	}

	// SO_REUSEPORT lets the relay of the next build take over without a gap. Other users cannot share the port.
	// IP_FREEBIND is for addresses that the host gets later.
	options := []option{{unix.SOL_SOCKET, unix.SO_REUSEPORT}, {unix.SOL_IP, unix.IP_FREEBIND}}
	if p.UDP {
		config := net.ListenConfig{Control: enable(append(options, destinationOption(p.Addr.Addr()))...)}
		conn, err := config.ListenPacket(context.Background(), p.network(), p.Addr.String())
		if err != nil {
			return err
		}
		s.open[p] = conn
		s.active.Go(func() { s.serveUDP(conn.(*net.UDPConn), p) })
		return nil
	}

	config := net.ListenConfig{Control: enable(options...)}
	config.SetMultipathTCP(false) // it does not support SO_ORIGINAL_DST
	listener, err := config.Listen(context.Background(), p.network(), p.Addr.String())
	if err != nil {
		return err
	}
	s.open[p] = listener
	s.active.Go(func() { s.serveTCP(listener.(*net.TCPListener), p) })
	return nil
}

func reason(err error) string {
	switch {
	case errors.Is(err, unix.EADDRINUSE):
		return "another program uses it"
	case errors.Is(err, unix.EAFNOSUPPORT):
		return ReasonNoIPv6
	}
	if cause, ok := errors.AsType[*os.SyscallError](err); ok {
		return cause.Error()
	}
	return err.Error()
}

func (s *server) countRefusal() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refused++
	s.lastRefusal = time.Now()
}

func addrOf(addr net.Addr) netip.Addr { return addr.(*net.TCPAddr).AddrPort().Addr().Unmap() }
