package process

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/network/routestats"
	"github.com/skein-dev/skein/runtime/helper"
)

const (
	// maxDraining limits the routers that are kept for their open connections.
	maxDraining = 3

	// A router that exits is restarted immediately the first time. After that, the delay doubles
	// each time the router exits within backoffReset of starting.
	minBackoff   = 100 * time.Millisecond
	maxBackoff   = 5 * time.Second
	backoffReset = 10 * time.Second
)

// Run supervises the router until ctx is done. The router keeps running after it returns.
func (s *Supervisor) Run(ctx context.Context) error {
	build, err := helper.BuildID(s.cfg.Program)
	if err != nil {
		return fmt.Errorf("identify the router's binary: %w", err)
	}
	s.build = build
	s.supervise(ctx)
	<-ctx.Done()
	return nil
}

// supervise returns when ctx is done or Stop is called.
func (s *Supervisor) supervise(ctx context.Context) {
	s.running.Lock()
	defer s.running.Unlock()
	if s.stopped.Err() != nil {
		close(s.adopted)
		return
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.stopped, cancel)()
	s.adopt(ctx)
	close(s.adopted)
	for ctx.Err() == nil {
		var retry <-chan time.Time
		if delay, ok := s.reconcile(ctx); ok {
			retry = time.After(delay)
		}
		s.publish()
		select {
		case <-ctx.Done():
		case <-s.wake.C():
		case <-retry:
		}
	}
	for _, c := range s.routers {
		c.detach()
	}
	s.sockets.retain(nil)
}

// adopt takes control of the routers that an earlier agent started.
func (s *Supervisor) adopt(ctx context.Context) {
	var found []*client
	err := forEachRouter(s.cfg.Dir, func(p *os.Process, conn *net.UnixConn) {
		found = append(found, newClient(p, conn, s.cfg.pingInterval, s.onEvent))
	})
	if err != nil {
		s.log.Warn("cannot adopt all routers", "err", err)
	}
	type adoptee struct {
		*client
		state *hello
		fds   []int
	}
	var all []adoptee
	for _, c := range found {
		h, fds, err := c.hello(ctx)
		switch {
		case err == nil:
			all = append(all, adoptee{c, h, fds})
		case ctx.Err() != nil:
			c.detach()
		default:
			c.kill(err)
			s.log.Warn("cannot adopt the router", "pid", c.process.Pid, "err", c.failure(ctx))
			removeSocket(s.cfg.Dir, c.process.Pid)
		}
	}
	if len(all) == 0 {
		return
	}
	slices.SortFunc(all, func(a, b adoptee) int { return a.started.Compare(b.started) })

	// Two routers may be accepting connections if the previous agent exited during a handover. Keep
	// the newest and drain the other.
	state := all[len(all)-1].state
	var routers []*client
	for _, a := range slices.Backward(all) {
		routers = slices.Insert(routers, 0, a.client)
		if s.current != nil || len(a.fds) == 0 {
			closeAll(a.fds)
			s.drain(a.client)
			continue
		}
		s.current = a.client
		state = a.state
		for i, key := range a.listeners {
			s.sockets.open[key] = a.fds[i]
		}
		slices.SortFunc(a.listeners, Listener.compare)
		s.log.Info("adopted the router", "pid", a.process.Pid)
	}
	s.mu.Lock()
	s.routers = routers
	s.retired = state.Ledger.resume(pids(routers), all[0].started)
	if state.Config != nil {
		s.config = merge(nil, state.Config)
	}
	s.saveLedger()
	wait := s.broadcast(encode(request{Op: opStats}))
	s.mu.Unlock()
	s.publish()

	_ = wait(ctx) // a router that fails here is restarted
	for _, c := range routers {
		stats, _ := c.snapshot()
		for name, b := range stats.Backends {
			if b.Waiting > 0 {
				s.onEvent([]string{name})
			}
		}
	}
}

// reconcile moves the sockets and routers toward the desired state. If work remains, it returns
// retry set to true and the delay before the next attempt.
func (s *Supervisor) reconcile(ctx context.Context) (delay time.Duration, retry bool) {
	s.reap(ctx)
	s.mu.Lock()
	desired := s.desired
	declared := s.declared
	applied := s.applied
	configured := s.config != nil
	s.mu.Unlock()

	if declared {
		s.sockets.retain(desired)
		if len(desired) == 0 && s.current != nil {
			s.drain(s.current)
			s.current = nil
		}
		s.sendListeners(ctx) // a removed listener may conflict with a new one
		for _, f := range s.sockets.bind(desired) {
			s.log.Warn("the router cannot listen", "addr", f.Addr, "err", f.Error)
		}
		s.sendListeners(ctx)
	}
	delay = bindRetry
	retry = len(s.sockets.failed) > 0

	outdated := s.current != nil && s.current.build != s.build && declared && applied
	if len(s.sockets.open) == 0 {
		s.failure = nil
		s.backoff = 0
		s.startAt = time.Time{}
		if len(s.routers) == 0 {
			s.mu.Lock()
			s.retired = routestats.Stats{}
			s.mu.Unlock()
		}
	} else if configured && (s.current == nil || outdated) {
		if !time.Now().Before(s.startAt) {
			if err := s.start(ctx); err != nil && ctx.Err() == nil {
				s.fail(fmt.Errorf("start the router: %w", err))
			}
		}
		if s.failure != nil {
			delay = min(delay, time.Until(s.startAt))
			retry = true
		}
	}
	s.evict()
	return delay, retry
}

// reap removes the routers that have exited. It also detects that the current router has started
// draining without being asked to.
func (s *Supervisor) reap(ctx context.Context) {
	if c := s.current; c != nil {
		if _, draining := c.snapshot(); draining || c.exited() {
			err := errors.New("the router closed its listeners")
			if !draining {
				err = c.failure(ctx)
			}
			if time.Since(c.started) >= backoffReset {
				s.backoff = 0
			}
			s.current = nil
			s.restarts++
			s.fail(err)
		}
	}
	for _, c := range slices.Clone(s.routers) {
		if c == s.current || !c.exited() {
			continue
		}
		stats, _ := c.snapshot()
		s.mu.Lock()
		s.routers = slices.DeleteFunc(s.routers, func(other *client) bool { return other == c })
		s.retired = retire(s.retired, stats, time.Now())
		s.saveLedger()
		s.mu.Unlock()
		removeSocket(s.cfg.Dir, c.process.Pid)
	}
}

// fail records a failure and delays the next start.
func (s *Supervisor) fail(err error) {
	if s.failure == nil || s.backoff < maxBackoff { // do not repeat the message indefinitely
		s.log.Warn("router failed", "err", err, "restartIn", s.backoff)
	}
	s.failure = err
	s.startAt = time.Now().Add(s.backoff)
	s.backoff = min(max(2*s.backoff, minBackoff), maxBackoff)
}

// start starts a router, and lets it accept connections once it has the full configuration. The
// previous router then drains. On failure, the previous router keeps serving.
func (s *Supervisor) start(ctx context.Context) (err error) {
	c, err := s.spawn()
	if err != nil {
		return err
	}
	defer func() {
		if err == nil || ctx.Err() != nil {
			return // the next agent adopts the router, or it exits for lack of listeners
		}

		c.kill(err)
		if errors.Is(err, errExited) {
			err = fmt.Errorf(`%w; see "skein router logs"`, c.failure(ctx))
		}
	}()
	s.mu.Lock()
	s.routers = append(s.routers, c)
	if s.retired.Started.IsZero() {
		s.retired.Started = time.Now()
	}
	configure := c.send(encode(request{Op: opApply, Update: s.config}))
	s.saveLedger()
	s.mu.Unlock()

	if _, _, err := c.hello(ctx); err != nil {
		return err
	}
	if err := configure.wait(ctx); err != nil { // the router serves the valid parts
		s.log.Warn("the router rejected part of its configuration", "err", err)
	}
	if err := s.listen(ctx, c); err != nil {
		return err
	}
	if s.current != nil {
		s.log.Info("replaced the router that ran the previous binary", "pid", c.process.Pid, "draining", s.current.process.Pid)
		s.drain(s.current)
	} else {
		s.log.Info("started the router", "pid", c.process.Pid)
	}
	s.current = c
	s.failure = nil
	return nil
}

// listen passes the open sockets to a router.
func (s *Supervisor) listen(ctx context.Context, c *client) error {
	keys, fds := s.sockets.list()
	if slices.Equal(keys, c.listeners) {
		return nil
	}
	if err := c.send(encode(request{Op: opListen, Listeners: keys}, fds...)).wait(ctx); err != nil {
		return err
	}
	c.listeners = keys
	return nil
}

// sendListeners updates the current router's listeners. If that fails, the router is replaced.
func (s *Supervisor) sendListeners(ctx context.Context) {
	if s.current == nil {
		return
	}
	if err := s.listen(ctx, s.current); err != nil && ctx.Err() == nil && !errors.Is(err, errExited) {
		s.log.Warn("cannot change the router's listeners", "err", err)
		s.drain(s.current)
		s.wake.Notify()
	}
}

// drain makes a router close its listeners and exit after its last connection.
func (s *Supervisor) drain(c *client) {
	c.mu.Lock()
	c.draining = true
	c.mu.Unlock()
	c.send(encode(request{Op: opDrain}))
}

// evict stops the oldest draining routers if there are too many.
func (s *Supervisor) evict() {
	kept := 0
	for _, c := range slices.Backward(s.routers) {
		if _, draining := c.snapshot(); !draining || c.evicted {
			continue
		}

		kept++
		if kept > maxDraining {
			s.log.Warn("closing the connections of the oldest draining router", "pid", c.process.Pid, "limit", maxDraining)
			c.evicted = true
			_ = c.process.Signal(unix.SIGTERM) // it may have exited
		}
	}
}

// saveLedger sends the ledger to all routers. The caller holds s.mu.
func (s *Supervisor) saveLedger() {
	s.broadcast(encode(request{Op: opLedger, Ledger: &ledger{Retired: s.retired, Running: pids(s.routers)}}))
}

func pids(routers []*client) []int {
	var all []int
	for _, c := range routers {
		all = append(all, c.process.Pid)
	}
	return all
}

func (s *Supervisor) publish() {
	status := Status{Restarts: s.restarts, Listeners: s.sockets.status()}
	for _, c := range s.routers {
		if _, draining := c.snapshot(); draining {
			status.Draining = append(status.Draining, c.process.Pid)
		} else if c == s.current {
			status.PID = c.process.Pid
		}
	}
	if s.failure != nil {
		status.Error = s.failure.Error()
	} else if status.PID == 0 && len(s.sockets.open) > 0 {
		status.Error = "the router is waiting for its configuration"
	}
	s.setStatus(status)
}
