package dataplane

import (
	"context"
	"errors"
	"io"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/skein-dev/skein/internal/notify"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// The kernel does not translate traffic to 127.0.0.1. That would require routing loopback addresses
// into and out of the host, which exposes loopback-only listeners whenever a rule is missing.
// Instead, the agent listens on the TCP ports that lead to Pods and proxies the connections. A
// program that already uses such a port keeps it, and one that binds it later gets EADDRINUSE.
const (
	maxLoopbackPorts      = 512 // maximum number of proxied ports
	loopbackRetryInterval = 5 * time.Second
	loopbackPollInterval  = 50 * time.Millisecond
	loopbackDialTimeout   = 2 * time.Minute // timeout for connecting to a Pod, which may be asleep
)

// A loopback proxies connections from the host's 127.0.0.1 to Pods.
type loopback struct {
	listen func(ctx context.Context, at netip.AddrPort) (net.Listener, error) // nil disables the proxy
	wake   notify.Signal

	mu      sync.Mutex
	desired map[netip.AddrPort]netip.AddrPort      // listen address to target
	paused  map[loadbalancer.Frontend][]netip.Addr // see loadbalancer.Closures
}

func newLoopback(listen func(context.Context, netip.AddrPort) (net.Listener, error)) *loopback {
	return &loopback{listen: listen, wake: notify.New(), desired: map[netip.AddrPort]netip.AddrPort{}}
}

// update records the ports that c adds and deletes, and removes the loopback-only frontends from c.
// The proxy forwards those directly to their endpoint, and all other ports to self, the node's
// address.
func (l *loopback) update(c *loadbalancer.Change, self netip.Addr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if c.Closures != nil {
		l.paused = c.Closures.Paused
	}
	c.Delete = slices.DeleteFunc(c.Delete, func(f loadbalancer.Frontend) bool {
		if f.Protocol == loadbalancer.TCP {
			delete(l.desired, loopbackAddr(f))
		}
		return f.Addr.IsLoopback()
	})
	maps.DeleteFunc(c.Put, func(f loadbalancer.Frontend, s loadbalancer.Service) bool {
		switch {
		case f.Protocol != loadbalancer.TCP:
		case !f.Addr.IsValid():
			l.desired[loopbackAddr(f)] = netip.AddrPortFrom(self, f.Port)
		case f.Addr.IsLoopback() && len(s.Endpoints) > 0:
			l.desired[loopbackAddr(f)] = s.Endpoints[0]
		}
		return f.Addr.IsLoopback()
	})
	l.wake.Notify()
}

// loopbackAddr returns the address at which the proxy listens for f. f must have either a loopback
// address or no address.
func loopbackAddr(f loadbalancer.Frontend) netip.AddrPort {
	if f.Addr.IsValid() {
		return netip.AddrPortFrom(f.Addr, f.Port)
	}
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{127, 0, 0, 1}), f.Port)
}

// run opens and closes listeners to match the desired set, and retries ports that are in use.
func (l *loopback) run(ctx context.Context) error {
	if l.listen == nil {
		return nil
	}
	var wg sync.WaitGroup
	active := map[netip.AddrPort]net.Listener{}
	defer wg.Wait()
	defer func() {
		for _, h := range active {
			_ = h.Close() // shutting down
		}
	}()
	retry := time.NewTicker(loopbackRetryInterval)
	defer retry.Stop()
	for {
		l.mu.Lock()
		desired := maps.Clone(l.desired)
		l.mu.Unlock()
		for at, h := range active {
			if _, ok := desired[at]; !ok {
				_ = h.Close()
				delete(active, at)
			}
		}
		for at := range desired {
			if _, ok := active[at]; ok || len(active) >= maxLoopbackPorts {
				continue
			}
			if ln, err := l.listen(ctx, at); err == nil { // on error, assume the port is in use and retry later
				active[at] = ln
				wg.Go(func() { l.serve(ctx, ln, at) })
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-l.wake:
		case <-retry.C:
		}
	}
}

// target returns where a connection to a port goes. It waits while a loopback-only port is paused; the
// table holds the connections to all others. The result is invalid if there is no target.
func (l *loopback) target(ctx context.Context, at netip.AddrPort) netip.AddrPort {
	ctx, cancel := context.WithTimeout(ctx, loopbackDialTimeout)
	defer cancel()

	for {
		l.mu.Lock()
		to := l.desired[at]
		_, paused := l.paused[loadbalancer.Frontend{Addr: at.Addr(), Protocol: loadbalancer.TCP, Port: at.Port()}]
		l.mu.Unlock()

		if !paused {
			return to
		}
		if !pause(ctx, loopbackPollInterval) {
			return netip.AddrPort{}
		}
	}
}

// serve proxies connections until the listener is closed and all connections have ended.
func (l *loopback) serve(ctx context.Context, ln net.Listener, at netip.AddrPort) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		c, err := ln.Accept()
		switch {
		case err == nil:
			wg.Go(func() { proxyConn(ctx, c, l.target(ctx, at)) })
		case errors.Is(err, net.ErrClosed) || ctx.Err() != nil:
			return
		default:
			time.Sleep(100 * time.Millisecond) // for example, out of file descriptors
		}
	}
}

func proxyConn(ctx context.Context, from net.Conn, addr netip.AddrPort) {
	defer from.Close()
	if !addr.IsValid() {
		return
	}
	to, err := (&net.Dialer{Timeout: loopbackDialTimeout}).DialContext(ctx, "tcp", addr.String())
	if err != nil {
		if c, ok := from.(*net.TCPConn); ok {
			_ = c.SetLinger(0) // send a reset, like a refused connection
		}
		return
	}
	defer to.Close()
	defer context.AfterFunc(ctx, func() {
		_ = from.Close()
		_ = to.Close()
	})()
	var wg sync.WaitGroup
	pipe := func(out, in net.Conn) {
		_, _ = io.Copy(out, in) // EOF and errors are both propagated as a half-close
		if c, ok := out.(*net.TCPConn); ok {
			_ = c.CloseWrite()
		}
	}
	wg.Go(func() { pipe(to, from) })
	pipe(from, to)
	wg.Wait()
}
