package consensustest

import (
	"context"
	"maps"
	"math/rand/v2"
	"net"
	"sync"
	"syscall"
	"time"
)

// retransmitDelay is the delay caused by a lost segment.
const retransmitDelay = 200 * time.Millisecond

// Network connects hosts with simulated streams. As with TCP, data sent over a cut link arrives
// once the link is restored. Peers are not notified when a link is cut or a host loses power.
type Network struct {
	mu      sync.Mutex
	random  *rand.Rand
	hosts   map[string]*Host
	cut     map[[2]string]bool // from, to
	delay   time.Duration
	loss    float64
	changed chan struct{} // closed when links change
}

// NewNetwork returns an empty network. The seed determines packet loss and latency.
func NewNetwork(seed uint64) *Network {
	return &Network{
		random: rand.New(rand.NewPCG(seed, 0x7e7)),
		hosts:  map[string]*Host{}, cut: map[[2]string]bool{}, changed: make(chan struct{}),
	}
}

// Host represents a simulated host for the lifetime of one process. It also serves as that
// process's net.Listener.
type Host struct {
	net        *Network
	name       string
	accept     chan *conn
	off        chan struct{} // closed when the process exits or the host loses power
	once       sync.Once
	conns      map[*conn]struct{} // guarded by net.mu
	poweredOff bool               // connection attempts time out instead of being refused
}

// Boot starts a new process under name and resets the connections of the previous one.
func (n *Network) Boot(name string) *Host {
	h := &Host{net: n, name: name, accept: make(chan *conn, 64), off: make(chan struct{}), conns: map[*conn]struct{}{}}
	n.mu.Lock()
	old := n.hosts[name]
	n.hosts[name] = h
	n.mu.Unlock()
	if old != nil {
		old.Kill()
	}
	return h
}

// Cut blocks all traffic from one host to another until Heal is called.
func (n *Network) Cut(from, to string) { n.change(func() { n.cut[[2]string{from, to}] = true }) }

// Isolate blocks all traffic between a host and the other hosts.
func (n *Network) Isolate(name string) {
	n.change(func() {
		for other := range maps.Keys(n.hosts) {
			if other != name {
				n.cut[[2]string{name, other}] = true
				n.cut[[2]string{other, name}] = true
			}
		}
	})
}

// Delay adds up to maxDelay of one-way latency and drops each segment with probability loss.
func (n *Network) Delay(maxDelay time.Duration, loss float64) {
	n.change(func() {
		n.delay = maxDelay
		n.loss = loss
	})
}

// Heal undoes Cut, Isolate and Delay.
func (n *Network) Heal() {
	n.change(func() {
		clear(n.cut)
		n.delay = 0
		n.loss = 0
	})
}

func (n *Network) change(do func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	do()
	close(n.changed)
	n.changed = make(chan struct{})
}

// linkUp reports whether a link is up. The returned channel is closed when that may have changed.
func (n *Network) linkUp(from, to string) (bool, <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !n.cut[[2]string{from, to}], n.changed
}

// latency returns the transit time for one segment.
func (n *Network) latency() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	d := 100*time.Microsecond + time.Duration(n.random.Int64N(int64(n.delay)+int64(400*time.Microsecond)))
	for wait := retransmitDelay; n.random.Float64() < n.loss && wait < 10*retransmitDelay; wait *= 2 {
		d += wait
	}
	return d
}

// Kill ends the process and resets its connections, as the kernel would.
func (h *Host) Kill() {
	h.once.Do(func() { close(h.off) })
	h.net.mu.Lock()
	conns := h.conns
	h.conns = map[*conn]struct{}{}
	h.net.mu.Unlock()
	for c := range conns {
		c.in.fail(syscall.ECONNRESET)
		c.out.fail(syscall.ECONNRESET)
	}
}

// PowerOff stops the host without notifying its peers. The local ends of its connections fail.
func (h *Host) PowerOff() {
	h.once.Do(func() { close(h.off) })
	h.net.mu.Lock()
	defer h.net.mu.Unlock()
	h.poweredOff = true
	for c := range h.conns {
		c.in.fail(net.ErrClosed)
		c.out.silence()
	}
}

func (h *Host) stopped() bool {
	select {
	case <-h.off:
		return true
	default:
		return false
	}
}

// Accept implements net.Listener.
func (h *Host) Accept() (net.Conn, error) {
	select {
	case <-h.off:
		return nil, net.ErrClosed
	default:
	}
	select {
	case c := <-h.accept:
		return c, nil
	case <-h.off:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener. It is equivalent to Kill.
func (h *Host) Close() error {
	h.Kill()
	return nil
}

// Addr implements net.Listener.
func (h *Host) Addr() net.Addr { return address(h.name) }

// Dial connects to another host. If the host does not respond, Dial blocks until ctx is done.
func (h *Host) Dial(ctx context.Context, name string) (net.Conn, error) {
	for _, leg := range [][2]string{{h.name, name}, {name, h.name}} {
		if err := h.sendPacket(ctx, leg[0], leg[1]); err != nil {
			return nil, err
		}
	}
	h.net.mu.Lock()
	to := h.net.hosts[name]
	silent := to == nil || to.poweredOff
	h.net.mu.Unlock()
	switch {
	case silent:
		<-ctx.Done()
		return nil, context.Cause(ctx)
	case h.stopped():
		return nil, net.ErrClosed
	case to.stopped():
		return nil, syscall.ECONNREFUSED
	}
	outbound, inbound := newHalf(h.net, h.name, name), newHalf(h.net, name, h.name)
	client := &conn{host: h, peer: name, in: inbound, out: outbound}
	server := &conn{host: to, peer: h.name, in: outbound, out: inbound}
	h.net.mu.Lock()
	h.conns[client] = struct{}{}
	to.conns[server] = struct{}{}
	h.net.mu.Unlock()
	select {
	case to.accept <- server:
		return client, nil
	default:
		_ = client.Close() // the accept queue is full
		return nil, syscall.ECONNREFUSED
	}
}

// sendPacket waits until one packet has crossed the link.
func (h *Host) sendPacket(ctx context.Context, from, to string) error {
	timer := time.NewTimer(h.net.latency())
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-h.off:
		return net.ErrClosed
	}
	for {
		up, changed := h.net.linkUp(from, to)
		if up {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-h.off:
			return net.ErrClosed
		}
	}
}

type address string

func (address) Network() string  { return "model" }
func (a address) String() string { return string(a) }
