package consensustest

import (
	"io"
	"net"
	"os"
	"sync"
	"time"
)

// conn is one end of a connection.
type conn struct {
	host    *Host
	peer    string
	in, out *half
}

func (c *conn) Read(b []byte) (int, error)  { return c.in.read(b) }
func (c *conn) Write(b []byte) (int, error) { return c.out.write(b) }

// Close closes both directions. Data that was already written is still delivered.
func (c *conn) Close() error {
	c.host.net.mu.Lock()
	delete(c.host.conns, c)
	c.host.net.mu.Unlock()
	c.out.closeWrite()
	c.in.fail(net.ErrClosed)
	return nil
}

func (c *conn) LocalAddr() net.Addr  { return address(c.host.name) }
func (c *conn) RemoteAddr() net.Addr { return address(c.peer) }

func (c *conn) SetDeadline(t time.Time) error     { return c.SetReadDeadline(t) }
func (c *conn) SetWriteDeadline(time.Time) error  { return nil } // writes never block
func (c *conn) SetReadDeadline(t time.Time) error { c.in.setDeadline(t); return nil }

// half is one direction of a connection.
type half struct {
	net      *Network
	from, to string

	mu       sync.Mutex
	queue    []segment
	last     time.Time // arrival time of the last segment, to preserve order
	closed   bool      // the writer has closed
	silent   bool      // the writer has lost power
	err      error     // set once the connection has failed
	deadline time.Time
	updated  chan struct{} // closed when any field changes
}

type segment struct {
	data []byte
	at   time.Time // arrival time
}

func newHalf(n *Network, from, to string) *half {
	return &half{net: n, from: from, to: to, updated: make(chan struct{})}
}

// set runs do under the lock and wakes blocked readers.
func (h *half) set(do func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	do()
	close(h.updated)
	h.updated = make(chan struct{})
}

func (h *half) closeWrite() { h.set(func() { h.closed = !h.silent }) }

func (h *half) silence() { h.set(func() { h.silent = true }) }

func (h *half) fail(err error) {
	h.set(func() {
		if h.err == nil {
			h.err = err
		}
	})
}

func (h *half) setDeadline(t time.Time) { h.set(func() { h.deadline = t }) }

func (h *half) write(b []byte) (int, error) {
	at := time.Now().Add(h.net.latency())
	var err error
	h.set(func() {
		switch {
		case h.err != nil:
			err = h.err
		case h.closed, h.silent:
			err = net.ErrClosed
		default:
			if at.Before(h.last) {
				at = h.last
			}
			h.last = at
			h.queue = append(h.queue, segment{append([]byte(nil), b...), at})
		}
	})
	if err != nil {
		return 0, err
	}
	return len(b), nil
}

func (h *half) read(b []byte) (int, error) {
	for {
		linkUp, changed := h.net.linkUp(h.from, h.to)
		n, err, due, updated := h.take(b, linkUp)
		if n > 0 || err != nil || len(b) == 0 {
			return n, err
		}
		var timer *time.Timer
		var timeout <-chan time.Time
		if !due.IsZero() {
			timer = time.NewTimer(time.Until(due))
			timeout = timer.C
		}
		select {
		case <-updated:
		case <-changed:
		case <-timeout:
		}
		if timer != nil {
			timer.Stop()
		}
	}
}

// take reads data that has arrived. If there is none, it returns a time and a channel to wait for
// before trying again.
func (h *half) take(b []byte, linkUp bool) (n int, err error, due time.Time, updated <-chan struct{}) { //nolint:staticcheck // err is part of the read result
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	switch {
	case h.err != nil:
		return 0, h.err, due, nil
	case !h.deadline.IsZero() && !now.Before(h.deadline):
		return 0, os.ErrDeadlineExceeded, due, nil
	case linkUp && len(h.queue) > 0 && !now.Before(h.queue[0].at):
		n = copy(b, h.queue[0].data)
		h.queue[0].data = h.queue[0].data[n:]
		if len(h.queue[0].data) == 0 {
			h.queue[0] = segment{}
			h.queue = h.queue[1:]
		}
		return n, nil, due, nil
	case linkUp && len(h.queue) == 0 && h.closed:
		return 0, io.EOF, due, nil
	}
	due = h.deadline
	if linkUp && len(h.queue) > 0 && (due.IsZero() || h.queue[0].at.Before(due)) {
		due = h.queue[0].at
	}
	return 0, nil, due, h.updated
}
