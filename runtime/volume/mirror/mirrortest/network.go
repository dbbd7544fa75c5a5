package mirrortest

import (
	"bytes"
	"context"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// socketBuffer is the number of unread bytes from which a write blocks.
const socketBuffer = 256 << 10

type route struct{ from, to string }

// A Network connects named nodes with streams that behave like TCP: a partition delays data, and
// loses none.
type Network struct {
	mu        sync.Mutex
	listeners map[string]func(conn net.Conn, from string)
	conns     map[*conn]bool
	cut       map[route]bool
	paused    map[string]bool
	off       map[string]bool
	busyUntil map[route]time.Time
	sent      map[route]int64
	delay     time.Duration
	bandwidth int64
}

// NewNetwork returns a network without delay or limits.
func NewNetwork() *Network {
	return &Network{
		listeners: map[string]func(net.Conn, string){}, conns: map[*conn]bool{}, cut: map[route]bool{},
		paused: map[string]bool{}, off: map[string]bool{}, busyUntil: map[route]time.Time{}, sent: map[route]int64{},
	}
}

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
func (n *Network) Cut(from, to string) { n.change(func() { n.cut[route{from, to}] = true }) }

// Heal undoes all cuts.
func (n *Network) Heal() { n.change(func() { clear(n.cut) }) }

// SetPaused blocks or resumes all traffic of a node.
func (n *Network) SetPaused(node string, paused bool) { n.change(func() { n.paused[node] = paused }) }

// Sent returns the number of bytes that one node has sent to another.
func (n *Network) Sent(from, to string) int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.sent[route{from, to}]
}

// Backlog returns how long new data from one node to another would wait for the link.
func (n *Network) Backlog(from, to string) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return max(0, time.Until(n.busyUntil[route{from, to}]))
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
			c.reset = c.reset || c.from == node || c.to == node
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
			if c.from == node {
				c.vanished = off
				c.close()
			}
		}
	})
}

func (n *Network) open(r route) bool {
	return !n.cut[r] && !n.paused[r.from] && !n.paused[r.to] && !n.off[r.from] && !n.off[r.to]
}

// Dial connects one node to another. Like TCP, it retries once a second.
func (n *Network) Dial(ctx context.Context, from, to string) (net.Conn, error) {
	for ctx.Err() == nil {
		n.mu.Lock()
		if n.open(route{from, to}) && n.open(route{to, from}) {
			defer n.mu.Unlock()
			serve := n.listeners[to]
			if serve == nil {
				return nil, syscall.ECONNREFUSED
			}
			client := &conn{network: n, route: route{from, to}, changed: sync.NewCond(&n.mu)}
			server := &conn{network: n, route: route{to, from}, changed: client.changed, peer: client}
			client.peer = server
			n.conns[client] = true
			n.conns[server] = true
			go serve(server, from)
			return client, nil
		}
		n.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-time.After(time.Second):
		}
	}
	return nil, ctx.Err()
}

type segment struct {
	data    []byte
	arrives time.Time
}

// A conn is one end of a connection. Its fields are guarded by the network's mutex.
type conn struct {
	network *Network
	route
	peer     *conn
	changed  *sync.Cond // shared by both ends
	incoming []segment
	unread   int

	closed, reset bool
	vanished      bool // closed by a power loss
	unanswered    bool // data was sent after the peer was closed

	readDeadline, writeDeadline time.Time
}

// wait waits for a change, or for the earliest of the times that is not zero.
func (c *conn) wait(times ...time.Time) {
	for _, t := range times {
		if d := time.Until(t); d > 0 {
			defer time.AfterFunc(d, func() { c.update(func() {}) }).Stop()
		}
	}
	c.changed.Wait()
}

func (c *conn) update(apply func()) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	apply()
	c.changed.Broadcast()
}

func (c *conn) check(deadline time.Time) error {
	switch {
	case c.closed:
		return net.ErrClosed
	case c.reset, c.peer.vanished && c.unanswered && c.network.open(c.route) && c.network.open(c.peer.route):
		return syscall.ECONNRESET
	case !deadline.IsZero() && !time.Now().Before(deadline):
		return os.ErrDeadlineExceeded
	}
	return nil
}

func (c *conn) Read(p []byte) (int, error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	for len(p) > 0 {
		if err := c.check(c.readDeadline); err != nil {
			return 0, err
		}
		switch open := c.network.open(c.peer.route); {
		case open && len(c.incoming) == 0 && c.peer.closed && !c.peer.vanished:
			return 0, io.EOF
		case !open || len(c.incoming) == 0 || c.peer.vanished:
			c.wait(c.readDeadline)
		case time.Now().Before(c.incoming[0].arrives):
			c.wait(c.readDeadline, c.incoming[0].arrives)
		default:
			first := &c.incoming[0]
			n := copy(p, first.data)
			first.data = first.data[n:]
			if len(first.data) == 0 {
				c.incoming = c.incoming[1:]
			}
			if c.unread >= socketBuffer {
				c.changed.Broadcast()
			}
			c.unread -= n
			return n, nil
		}
	}
	return 0, nil
}

func (c *conn) Write(p []byte) (written int, err error) {
	n := c.network
	n.mu.Lock()
	defer n.mu.Unlock()
	for written < len(p) {
		if err := c.check(c.writeDeadline); err != nil {
			return written, err
		}
		if c.peer.unread >= socketBuffer {
			if c.peer.closed && !c.peer.vanished && n.open(c.peer.route) {
				return written, syscall.EPIPE
			}
			c.unanswered = c.peer.closed
			c.wait(c.writeDeadline)
			continue
		}
		data := bytes.Clone(p[written:min(len(p), written+32<<10)])
		sent := time.Now()
		if n.bandwidth > 0 {
			sent = sent.Add(max(0, time.Until(n.busyUntil[c.route])) + time.Duration(len(data))*time.Second/time.Duration(n.bandwidth))
			n.busyUntil[c.route] = sent
		}
		c.peer.incoming = append(c.peer.incoming, segment{data, sent.Add(n.delay)})
		c.peer.unread += len(data)
		n.sent[c.route] += int64(len(data))
		written += len(data)
		c.unanswered = c.peer.closed
		c.changed.Broadcast()
	}
	return written, nil
}

func (c *conn) close() {
	c.closed = true
	delete(c.network.conns, c)
	c.changed.Broadcast()
}

func (c *conn) Close() error {
	c.update(c.close)
	return nil
}

func (c *conn) LocalAddr() net.Addr  { return &net.UnixAddr{Name: c.from} }
func (c *conn) RemoteAddr() net.Addr { return &net.UnixAddr{Name: c.to} }

func (c *conn) SetDeadline(t time.Time) error {
	c.update(func() {
		c.readDeadline = t
		c.writeDeadline = t
	})
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.update(func() { c.readDeadline = t })
	return nil
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.update(func() { c.writeDeadline = t })
	return nil
}
