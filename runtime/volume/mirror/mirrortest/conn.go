package mirrortest

import (
	"bytes"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	// socketBuffer is the number of unread bytes from which a write blocks.
	socketBuffer = 256 << 10
	// maxSegment is the largest number of bytes that arrive at once.
	maxSegment = 32 << 10
)

type segment struct {
	data    []byte
	arrives time.Time
}

// A conn is one end of a connection. Its fields are guarded by the network's mutex.
type conn struct {
	network *Network
	route   route // from this end to the peer
	peer    *conn
	changed *sync.Cond // shared by both ends

	incoming []segment
	unread   int // bytes in incoming

	closed     bool
	reset      bool
	vanished   bool // closed by a power loss
	unanswered bool // data was sent after the peer was closed

	readDeadline  time.Time
	writeDeadline time.Time
}

// wait waits for a change, or for the earliest of the times that is not zero.
func (c *conn) wait(times ...time.Time) {
	wake := func() { c.update(func() {}) }
	for _, t := range times {
		if d := time.Until(t); d > 0 {
			timer := time.AfterFunc(d, wake)
			defer timer.Stop()
		}
	}
	c.changed.Wait()
}

// update calls apply with the mutex held, and wakes the reads and writes of both ends.
func (c *conn) update(apply func()) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()

	apply()
	c.changed.Broadcast()
}

// check returns the error with which a read or a write fails now, if there is one.
func (c *conn) check(deadline time.Time) error {
	if c.closed {
		return net.ErrClosed
	}

	// A node that has lost power answers data for its old connections with a reset.
	sentToVanished := c.peer.vanished && c.unanswered
	if c.reset || (sentToVanished && c.network.isOpenBothWays(c.route)) {
		return syscall.ECONNRESET
	}

	if !deadline.IsZero() && !time.Now().Before(deadline) {
		return os.ErrDeadlineExceeded
	}
	return nil
}

// hearsPeer reports whether the peer's data, and the fact that it has closed, can reach this end.
func (c *conn) hearsPeer() bool { return c.network.isOpen(c.peer.route) && !c.peer.vanished }

func (c *conn) Read(p []byte) (int, error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()

	if len(p) == 0 {
		return 0, nil
	}

	for {
		if err := c.check(c.readDeadline); err != nil {
			return 0, err
		}

		switch {
		case !c.hearsPeer():
			c.wait(c.readDeadline)
		case len(c.incoming) == 0 && c.peer.closed:
			return 0, io.EOF
		case len(c.incoming) == 0:
			c.wait(c.readDeadline)
		case time.Now().Before(c.incoming[0].arrives):
			c.wait(c.readDeadline, c.incoming[0].arrives)
		default:
			return c.consume(p), nil
		}
	}
}

// consume moves data from the first incoming segment to p, and returns its length.
func (c *conn) consume(p []byte) int {
	first := &c.incoming[0]
	n := copy(p, first.data)
	first.data = first.data[n:]
	if len(first.data) == 0 {
		c.incoming = c.incoming[1:]
	}

	if c.unread >= socketBuffer { // the peer may be blocked in Write
		c.changed.Broadcast()
	}
	c.unread -= n
	return n
}

func (c *conn) Write(p []byte) (int, error) {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()

	written := 0
	for written < len(p) {
		if err := c.check(c.writeDeadline); err != nil {
			return written, err
		}

		if c.peer.unread >= socketBuffer {
			if c.peer.closed && c.hearsPeer() {
				return written, syscall.EPIPE
			}
			c.unanswered = c.peer.closed
			c.wait(c.writeDeadline)
			continue
		}

		end := min(len(p), written+maxSegment)
		c.send(p[written:end])
		written = end
	}
	return written, nil
}

// send queues a copy of data as one segment at the peer.
func (c *conn) send(data []byte) {
	arrives := c.network.transmit(c.route, len(data))
	c.peer.incoming = append(c.peer.incoming, segment{data: bytes.Clone(data), arrives: arrives})
	c.peer.unread += len(data)
	c.unanswered = c.peer.closed
	c.changed.Broadcast()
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

func (c *conn) LocalAddr() net.Addr  { return &net.UnixAddr{Name: c.route.from} }
func (c *conn) RemoteAddr() net.Addr { return &net.UnixAddr{Name: c.route.to} }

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
