package process

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/network/routestats"
	"github.com/skein-dev/skein/internal/signals/notify"
)

// A router is killed if it has not responded for hangTicks pings. Counting pings instead of elapsed
// time avoids killing the router when the whole node has stalled.
const (
	pingInterval = 2 * time.Second
	hangTicks    = 5
)

var (
	errExited = errors.New("the router exited")
	errHung   = errors.New("the router stopped responding")
)

// A client is the supervisor's connection to one router process. Requests are sent in the order of
// the calls to send.
type client struct {
	process *os.Process
	conn    *net.UnixConn
	queued  notify.Signal
	done    chan struct{} // closed when the connection has ended
	exit    chan string   // receives the exit status of a child process; nil if it was adopted

	// These fields belong to the supervisor's Run goroutine.
	build     string
	started   time.Time
	listeners []Listener
	evicted   bool

	mu       sync.Mutex
	unsent   []frame
	calls    []*call // calls that await a response
	silent   int     // ticks since the last answer
	stats    routestats.Stats
	draining bool
	err      error // why the connection ended
}

// A call is a request in progress.
type call struct {
	done chan struct{}
	resp response
	fds  []int // only for opHello
	err  error

	acceptFDs bool
}

// newClient returns a client that calls onEvent after each event and when the connection ends.
func newClient(process *os.Process, conn *net.UnixConn, ping time.Duration, onEvent func(waiting []string)) *client {
	c := &client{process: process, conn: conn, queued: notify.New(), done: make(chan struct{})}
	go c.read(onEvent)
	go c.write()
	go c.watch(ping)
	return c
}

// send queues a request. It does not block. The frame's descriptors must stay open until the call
// is done.
func (c *client) send(f frame) *call { return c.enqueue(f, &call{}) }

func (c *client) enqueue(f frame, call *call) *call {
	call.done = make(chan struct{})
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		call.err = errExited
		close(call.done)
		return call
	}
	c.unsent = append(c.unsent, f)
	c.calls = append(c.calls, call)
	c.queued.Notify()
	return call
}

// wait returns the result of the call, or errExited if the connection ended first.
func (c *call) wait(ctx context.Context) error {
	select {
	case <-c.done:
		return c.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// hello returns the router's state and its listening sockets, which the caller must close.
func (c *client) hello(ctx context.Context) (*hello, []int, error) {
	call := c.enqueue(encode(request{Op: opHello}), &call{acceptFDs: true})
	if err := call.wait(ctx); err != nil {
		return nil, nil, err
	}
	h := call.resp.Hello
	if h == nil || len(h.Listeners) != len(call.fds) {
		closeAll(call.fds)
		return nil, nil, errors.New("the router sent an invalid response")
	}
	c.build = h.Build
	c.started = h.Started
	c.listeners = h.Listeners
	return h, call.fds, nil
}

func (c *client) write() {
	for {
		select {
		case <-c.done:
			return
		case <-c.queued.C():
		}
		c.mu.Lock()
		frames := c.unsent
		c.unsent = nil
		c.mu.Unlock()
		for _, f := range frames {
			if writeFrame(c.conn, f) != nil {
				return // read or watch ends the connection once the last frames are read
			}
		}
	}
}

func (c *client) read(onEvent func(waiting []string)) {
	for {
		var resp response
		fds, err := readFrame(c.conn, &resp)
		if err != nil {
			break
		}
		c.receive(&resp, fds)
		if resp.Event {
			onEvent(resp.Waiting)
		}
	}
	c.kill(errExited) // a router that cannot be controlled must not keep serving
	c.mu.Lock()
	for _, call := range c.calls {
		call.err = errExited
		close(call.done)
	}
	c.calls = nil
	c.unsent = nil
	c.mu.Unlock()
	close(c.done)
	onEvent(nil)
}

func (c *client) receive(resp *response, fds []int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if resp.Stats != nil {
		c.stats = *resp.Stats
	}
	c.draining = c.draining || resp.Draining
	if resp.Event || len(c.calls) == 0 {
		closeAll(fds)
		return
	}
	call := c.calls[0]
	c.calls = c.calls[1:]
	c.silent = 0
	call.resp = *resp
	if resp.Error != "" {
		call.err = errors.New(resp.Error)
	}
	if call.acceptFDs && call.err == nil {
		call.fds = fds
	} else {
		closeAll(fds)
	}
	close(call.done)
}

// watch kills the router if it stops answering.
func (c *client) watch(interval time.Duration) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()
	ping := encode(request{Op: opPing})
	for {
		select {
		case <-c.done:
			return
		case <-ticker.C:
		}
		c.mu.Lock()
		c.silent++
		hung := c.silent > hangTicks
		c.mu.Unlock()
		if hung {
			c.kill(errHung)
			return
		}
		c.send(ping)
	}
}

// kill kills the process and ends the connection, unless the connection has already ended.
func (c *client) kill(reason error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err == nil {
		c.err = reason
		_ = c.process.Kill() // the process has usually exited already
		_ = c.conn.Close()
	}
}

// detach ends the connection and leaves the process running.
func (c *client) detach() {
	c.mu.Lock()
	if c.err == nil {
		c.err = net.ErrClosed
		_ = c.conn.Close()
	}
	c.mu.Unlock()
	<-c.done
}

func (c *client) exited() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// snapshot returns the last Stats that the router sent, and whether it has reported draining.
func (c *client) snapshot() (stats routestats.Stats, draining bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.stats, c.draining
}

// failure describes why the connection ended.
func (c *client) failure(ctx context.Context) error {
	c.mu.Lock()
	err := c.err
	c.mu.Unlock()
	if c.exit == nil || !errors.Is(err, errExited) {
		return err
	}
	select {
	case status := <-c.exit:
		return fmt.Errorf("%w (%s)", err, status)
	case <-time.After(100 * time.Millisecond): // a large process takes longer to be reaped
	case <-ctx.Done():
	}
	return err
}
