// Package gossiptest provides an in-memory network for tests. It carries datagrams and streams
// between hosts, and simulates loss, delay, cut links, crashed agents and power failures. It opens
// no sockets, but behaves like the kernel: it drops packets when a queue is full, refuses traffic
// to closed ports, and does not respond for missing hosts. It runs inside a synctest bubble.
package gossiptest

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"
)

const (
	queueLen      = 256             // datagrams queued per socket
	streamTimeout = 4 * time.Second // a stream over a cut link fails after this
)

// Kind is a type of traffic. Firewalls and faulty switches may drop one type and pass the other.
type Kind int

// Traffic types. They can be combined.
const (
	Datagrams Kind = 1 << iota
	Streams
)

// Network connects hosts. It is safe for concurrent use.
type Network struct {
	mu      sync.Mutex
	rng     *rand.Rand
	hosts   map[netip.Addr]*Host
	cut     map[[2]netip.Addr]Kind // from, to
	loss    float64
	delay   time.Duration
	lag     map[[2]netip.Addr]time.Duration // stream latency, by from and to
	streams map[*stream]bool
	sent    int
}

// New returns an empty network. The seed determines which datagrams are lost.
func New(seed uint64) *Network {
	return &Network{
		rng: rand.New(rand.NewPCG(seed, seed)), hosts: map[netip.Addr]*Host{},
		cut: map[[2]netip.Addr]Kind{}, lag: map[[2]netip.Addr]time.Duration{}, streams: map[*stream]bool{},
	}
}

// Host is a host with one address.
type Host struct {
	net       *Network
	addr      netip.Addr
	off       bool          // powered off
	frozen    bool          // the host's processes are paused, but its kernel is not
	stalled   chan struct{} // closed by Thaw; nil unless Stall was called
	packets   map[uint16]*packetConn
	listeners map[uint16]*listener
	next      uint16
}

// Host returns the host at addr, creating it if necessary.
func (n *Network) Host(addr netip.Addr) *Host {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.hosts[addr]
	if h == nil {
		h = &Host{net: n, addr: addr, packets: map[uint16]*packetConn{}, listeners: map[uint16]*listener{}, next: 32768}
		n.hosts[addr] = h
	}
	return h
}

// SetLoss sets the fraction of datagrams that are lost, from 0 to 1.
func (n *Network) SetLoss(share float64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss = share
}

// SetDelay sets the latency of datagrams.
func (n *Network) SetDelay(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay = d
}

// SetLag sets the one-way latency of streams between two hosts.
func (n *Network) SetLag(from, to netip.Addr, d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lag[[2]netip.Addr{from, to}] = d
}

// Sent returns the number of datagrams sent so far.
func (n *Network) Sent() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sent
}

// Cut cuts the link between two hosts until it is healed. A stream fails if its link stays cut for
// four seconds.
func (n *Network) Cut(a, b netip.Addr) { n.CutKind(a, b, Datagrams|Streams) }

// CutKind cuts a link for one type of traffic only.
func (n *Network) CutKind(a, b netip.Addr, kind Kind) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[[2]netip.Addr{a, b}] |= kind
	n.cut[[2]netip.Addr{b, a}] |= kind
	time.AfterFunc(streamTimeout, n.breakStuck)
}

// CutOneWay drops traffic in one direction only. Streams between the hosts stall in both
// directions, because nothing is acknowledged.
func (n *Network) CutOneWay(from, to netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[[2]netip.Addr{from, to}] = Datagrams | Streams
	time.AfterFunc(streamTimeout, n.breakStuck)
}

// Freeze pauses the processes of a host until Thaw. Their outgoing stream data is held back, and
// incoming data is buffered up to the sockets' capacity.
func (n *Network) Freeze(addr netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hosts[addr].frozen = true
}

// Stall makes a host's datagram writes block until Thaw is called. The host's periodic tasks then
// run late, as in a process that is short of CPU.
func (n *Network) Stall(addr netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if h := n.hosts[addr]; h.stalled == nil {
		h.stalled = make(chan struct{})
	}
}

// Thaw resumes a frozen host.
func (n *Network) Thaw(addr netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := n.hosts[addr]
	h.frozen = false
	if h.stalled != nil {
		close(h.stalled)
		h.stalled = nil
	}
	for _, c := range h.packets {
		for _, p := range c.held {
			select {
			case c.queue <- p:
			default: // queue is full; drop
			}
		}
		c.held = nil
	}
	for s := range n.streams {
		if s.local.Addr() == addr {
			s.in.wakeUp()
		}
	}
	n.flush()
}

// Heal restores all cut links and clears all stream latency. Hosts that are powered off stay off.
func (n *Network) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
	clear(n.lag)
	n.flush()
}

// HealHost restores the cut links of one host.
func (n *Network) HealHost(addr netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for link := range n.cut {
		if link[0] == addr || link[1] == addr {
			delete(n.cut, link)
		}
	}
	n.flush()
}

// PowerOff disconnects a host immediately, so that it neither sends nor responds. Its goroutines
// keep running.
func (n *Network) PowerOff(addr netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hosts[addr].off = true
	time.AfterFunc(streamTimeout, n.breakStuck)
}

// PowerOn reconnects a host.
func (n *Network) PowerOn(addr netip.Addr) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hosts[addr].off = false
	n.flush()
}

// Crash closes all sockets of a host, as the kernel does when a process dies. Its streams are
// reset, and its ports refuse traffic.
func (n *Network) Crash(addr netip.Addr) {
	n.mu.Lock()
	h := n.hosts[addr]
	var closers []func() error
	for _, c := range h.packets {
		closers = append(closers, c.Close)
	}
	for _, l := range h.listeners {
		closers = append(closers, l.Close)
	}
	for s := range n.streams {
		if s.local.Addr() == addr {
			closers = append(closers, s.reset)
		}
	}
	n.mu.Unlock()
	for _, f := range closers {
		_ = f()
	}
}

// blocked reports whether traffic of the given kind cannot get from a to b. It must be called with
// mu held.
func (n *Network) blocked(a, b netip.Addr, kind Kind) bool {
	x, y := n.hosts[a], n.hosts[b]
	return x == nil || y == nil || x.off || y.off || a != b && n.cut[[2]netip.Addr{a, b}]&kind != 0
}

// severed reports whether streams between a and b are stalled. It must be called with mu held.
func (n *Network) severed(a, b netip.Addr) bool {
	return n.blocked(a, b, Streams) || n.blocked(b, a, Streams)
}

// flush delivers the data held on streams whose link is restored. It must be called with mu held.
func (n *Network) flush() {
	for s := range n.streams {
		if !n.severed(s.local.Addr(), s.remote.Addr()) && !n.hosts[s.local.Addr()].frozen {
			s.deliver()
		}
	}
}

// breakStuck fails the streams between hosts that are still disconnected.
func (n *Network) breakStuck() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for s := range n.streams {
		if n.severed(s.local.Addr(), s.remote.Addr()) {
			s.in.fail(syscall.ETIMEDOUT)
			delete(n.streams, s)
		}
	}
}

// send sends one datagram. If the destination port is closed, it calls refused, which may be nil.
func (n *Network) send(from, to netip.AddrPort, data []byte, refused func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if stalled := n.hosts[from.Addr()].stalled; stalled != nil {
		n.mu.Unlock()
		<-stalled
		n.mu.Lock()
	}
	n.sent++
	if n.hosts[from.Addr()].frozen || n.blocked(from.Addr(), to.Addr(), Datagrams) || n.rng.Float64() < n.loss {
		return
	}
	p := packet{data: append([]byte(nil), data...), from: from}
	if n.delay == 0 {
		n.arrive(p, to, refused)
		return
	}
	time.AfterFunc(n.delay, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		if !n.blocked(from.Addr(), to.Addr(), Datagrams) {
			n.arrive(p, to, refused)
		}
	})
}

// arrive must be called with mu held.
func (n *Network) arrive(p packet, to netip.AddrPort, refused func()) {
	c := n.hosts[to.Addr()].packets[to.Port()]
	switch {
	case c == nil && refused != nil && !n.blocked(to.Addr(), p.from.Addr(), Datagrams) && n.rng.Float64() >= n.loss:
		refused()
	case c != nil && (!c.peer.IsValid() || c.peer == p.from):
		if n.hosts[to.Addr()].frozen {
			if len(c.held) < queueLen {
				c.held = append(c.held, p)
			}
			return
		}
		select {
		case c.queue <- p:
		default: // queue is full; drop
		}
	}
}

// ListenPacket opens a datagram socket. If port is 0, a free port is chosen.
func (h *Host) ListenPacket(port uint16) (net.PacketConn, error) {
	return h.socket(port, netip.AddrPort{})
}

// DialPacket opens a connected datagram socket, which reports refusals.
func (h *Host) DialPacket(_ context.Context, to netip.AddrPort) (net.Conn, error) {
	return h.socket(0, to)
}

func (h *Host) socket(port uint16, peer netip.AddrPort) (*packetConn, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	for port == 0 {
		h.next++
		if h.next >= 60000 {
			h.next = 32768
		}
		if h.packets[h.next] == nil {
			port = h.next
		}
	}
	if h.packets[port] != nil {
		return nil, syscall.EADDRINUSE
	}
	c := &packetConn{
		host: h, local: netip.AddrPortFrom(h.addr, port), peer: peer,
		queue: make(chan packet, queueLen), refused: make(chan struct{}, 1), closed: make(chan struct{}),
	}
	h.packets[port] = c
	return c, nil
}

// Listen listens for streams on port.
func (h *Host) Listen(port uint16) (net.Listener, error) {
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	if h.listeners[port] != nil {
		return nil, syscall.EADDRINUSE
	}
	l := &listener{host: h, port: port, queue: make(chan net.Conn, queueLen), closed: make(chan struct{})}
	h.listeners[port] = l
	return l, nil
}

// Dial opens a stream. If the host is unreachable, it blocks until ctx is done.
func (h *Host) Dial(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
	n := h.net
	n.mu.Lock()
	delay := n.delay
	blocked := n.severed(h.addr, to.Addr()) || h.frozen
	n.mu.Unlock()
	if blocked {
		<-ctx.Done()
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
	}
	if delay > 0 {
		select {
		case <-time.After(2 * delay):
		case <-ctx.Done():
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: ctx.Err()}
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	l := n.hosts[to.Addr()].listeners[to.Port()]
	if l == nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	h.next++
	client, server := pair(n, netip.AddrPortFrom(h.addr, h.next), to)
	select {
	case l.queue <- server:
	default:
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}
	}
	n.streams[client] = true
	n.streams[server] = true
	return client, nil
}
