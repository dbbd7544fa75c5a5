package mirrortest

import (
	"context"
	"net"
	"sync"
	"syscall"
	"time"
)

// A route is one direction between two nodes.
type route struct{ from, to string }

func (r route) reverse() route { return route{from: r.to, to: r.from} }

// A Network connects named nodes with streams that behave like TCP: a partition delays data, and
// loses none.
type Network struct {
	mu        sync.Mutex // guards all fields, and those of the connections
	listeners map[string]func(conn net.Conn, from string)
	conns     map[*conn]bool // the ends that are not closed

	// These fields are the injected faults.
	cut    map[route]bool
	paused map[string]bool // by node
	off    map[string]bool // by node

	delay     time.Duration       // one-way
	bandwidth int64               // bytes per second; 0 is unlimited
	busyUntil map[route]time.Time // when the link has transmitted all data so far
	sent      map[route]int64     // bytes
}

// NewNetwork returns a network without delay or limits.
func NewNetwork() *Network {
	return &Network{
		listeners: map[string]func(net.Conn, string){},
		conns:     map[*conn]bool{},
		cut:       map[route]bool{},
		paused:    map[string]bool{},
		off:       map[string]bool{},
		busyUntil: map[route]time.Time{},
		sent:      map[route]int64{},
	}
}

// change calls apply with the mutex held, and wakes all reads and writes that wait.
func (n *Network) change(apply func()) {
	n.mu.Lock()
	defer n.mu.Unlock()

	apply()
	for c := range n.conns {
		c.changed.Broadcast()
	}
}

// SetSpeed sets the one-way delay, and the bytes per second between any two nodes. A bandwidth of 0
// is unlimited.
func (n *Network) SetSpeed(delay time.Duration, bandwidth int64) {
	n.change(func() {
		n.delay = delay
		n.bandwidth = bandwidth
	})
}

// Cut blocks one direction between two nodes.
func (n *Network) Cut(from, to string) {
	n.change(func() { n.cut[route{from: from, to: to}] = true })
}

// Heal undoes all cuts.
func (n *Network) Heal() { n.change(func() { clear(n.cut) }) }

// SetPaused blocks or resumes all traffic of a node.
func (n *Network) SetPaused(node string, paused bool) {
	n.change(func() { n.paused[node] = paused })
}

// Sent returns the number of bytes that one node has sent to another.
func (n *Network) Sent(from, to string) int64 {
	n.mu.Lock()
	defer n.mu.Unlock()

	return n.sent[route{from: from, to: to}]
}

// Backlog returns how long new data from one node to another would wait for the link.
func (n *Network) Backlog(from, to string) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()

	return max(0, time.Until(n.busyUntil[route{from: from, to: to}]))
}

// Listen powers a node on. serve is called in a new goroutine for each connection to it.
func (n *Network) Listen(node string, serve func(conn net.Conn, from string)) {
	n.change(func() {
		n.listeners[node] = serve
		n.off[node] = false
	})
}

// Reset breaks all connections of a node, at both ends.
func (n *Network) Reset(node string) {
	n.change(func() {
		for c := range n.conns {
			if c.route.from == node || c.route.to == node {
				c.reset = true
			}
		}
	})
}

// Crash closes a node's listener and connections.
func (n *Network) Crash(node string) { n.stop(node, false) }

// PowerOff removes a node without notice. Its peers get an error only if they write after it has
// been powered on again.
func (n *Network) PowerOff(node string) { n.stop(node, true) }

func (n *Network) stop(node string, off bool) {
	n.change(func() {
		delete(n.listeners, node)
		n.off[node] = off
		for c := range n.conns {
			if c.route.from == node {
				c.vanished = off
				c.close()
			}
		}
	})
}

// isUp reports whether a node sends and receives. The caller holds the mutex.
func (n *Network) isUp(node string) bool { return !n.paused[node] && !n.off[node] }

// isOpen reports whether data passes along a route. The caller holds the mutex.
func (n *Network) isOpen(r route) bool { return !n.cut[r] && n.isUp(r.from) && n.isUp(r.to) }

// isOpenBothWays is like isOpen, but also requires the reverse route.
func (n *Network) isOpenBothWays(r route) bool { return n.isOpen(r) && n.isOpen(r.reverse()) }

// Dial connects one node to another. Like TCP, it retries once a second.
func (n *Network) Dial(ctx context.Context, from, to string) (net.Conn, error) {
	r := route{from: from, to: to}
	for ctx.Err() == nil {
		n.mu.Lock()
		if n.isOpenBothWays(r) {
			client, err := n.connect(r)
			n.mu.Unlock()
			return client, err
		}
		n.mu.Unlock()

		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
	return nil, ctx.Err()
}

// connect creates a connection, passes one end to the listener and returns the other. The caller
// holds the mutex.
func (n *Network) connect(r route) (net.Conn, error) {
	serve := n.listeners[r.to]
	if serve == nil {
		return nil, syscall.ECONNREFUSED
	}

	changed := sync.NewCond(&n.mu)
	client := &conn{network: n, route: r, changed: changed}
	server := &conn{network: n, route: r.reverse(), changed: changed}
	client.peer = server
	server.peer = client
	n.conns[client] = true
	n.conns[server] = true

	go serve(server, r.from)
	return client, nil
}

// transmit accounts for size bytes on a route, and returns when they arrive. The caller holds the
// mutex.
func (n *Network) transmit(r route, size int) time.Time {
	n.sent[r] += int64(size)

	departure := time.Now()
	if n.bandwidth > 0 {
		backlog := max(0, time.Until(n.busyUntil[r]))
		duration := time.Duration(size) * time.Second / time.Duration(n.bandwidth)
		departure = departure.Add(backlog + duration)
		n.busyUntil[r] = departure
	}
	return departure.Add(n.delay)
}
