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
// Instead, the agent listens on the ports that lead to Pods and proxies their TCP and UDP traffic. A
// program that already uses such a port keeps it, and one that binds it later gets EADDRINUSE.
const (
	maxLoopbackPorts      = 512 // maximum number of proxied ports of each protocol
	loopbackRetryInterval = 5 * time.Second
	loopbackPollInterval  = 50 * time.Millisecond
	loopbackDialTimeout   = 2 * time.Minute // timeout for connecting to a Pod, which may be asleep
)

// A loopback proxies connections and datagrams from the host's 127.0.0.1 to Pods.
type loopback struct {
	listen    func(ctx context.Context, at netip.AddrPort) (net.Listener, error) // nil disables the proxy
	listenUDP func(at netip.AddrPort) (*net.UDPConn, error)
	wake      notify.Signal

	mu      sync.Mutex
	desired map[loadbalancer.Frontend]netip.AddrPort // loopback port to target
	paused  map[loadbalancer.Frontend][]netip.Addr   // see loadbalancer.Closures
}

func newLoopback(listen func(context.Context, netip.AddrPort) (net.Listener, error)) *loopback {
	return &loopback{listen: listen, listenUDP: listenUDP, wake: notify.New(), desired: map[loadbalancer.Frontend]netip.AddrPort{}}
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
		delete(l.desired, onLoopback(f))
		return f.Addr.IsLoopback()
	})
	maps.DeleteFunc(c.Put, func(f loadbalancer.Frontend, s loadbalancer.Service) bool {
		switch {
		case f.Protocol != loadbalancer.TCP && f.Protocol != loadbalancer.UDP:
		case !f.Addr.IsValid():
			l.desired[onLoopback(f)] = netip.AddrPortFrom(self, f.Port)
		case f.Addr.IsLoopback() && len(s.Endpoints) > 0:
			l.desired[onLoopback(f)] = s.Endpoints[0]
		}
		return f.Addr.IsLoopback()
	})
	l.wake.Notify()
}

// onLoopback returns f with the address 127.0.0.1, if it has none.
func onLoopback(f loadbalancer.Frontend) loadbalancer.Frontend {
	if !f.Addr.IsValid() {
		f.Addr = netip.AddrFrom4([4]byte{127, 0, 0, 1})
	}
	return f
}

// run opens and closes listeners to match the desired set, and retries ports that are in use.
func (l *loopback) run(ctx context.Context) error {
	if l.listen == nil {
		return nil
	}
	var wg sync.WaitGroup
	active := map[loadbalancer.Frontend]io.Closer{}
	count := map[loadbalancer.Protocol]int{} // of the active ports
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
				count[at.Protocol]--
			}
		}
		for at := range desired {
			if _, ok := active[at]; ok || count[at.Protocol] >= maxLoopbackPorts {
				continue
			}
			if socket, serve, err := l.open(ctx, at); err == nil { // on error, assume the port is in use and retry later
				active[at] = socket
				count[at.Protocol]++
				wg.Go(serve)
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

// open binds a port. serve proxies its traffic until the socket is closed.
func (l *loopback) open(ctx context.Context, at loadbalancer.Frontend) (socket io.Closer, serve func(), _ error) {
	addr := netip.AddrPortFrom(at.Addr, at.Port)
	if at.Protocol == loadbalancer.TCP {
		ln, err := l.listen(ctx, addr)
		return ln, func() { l.serve(ctx, ln, at) }, err
	}

	conn, err := l.listenUDP(addr)
	target := func() netip.AddrPort { return l.datagramTarget(at) }
	return conn, func() { proxyDatagrams(conn, target) }, err
}

// datagramTarget returns where a datagram to a port goes. The result is invalid while the port is paused.
func (l *loopback) datagramTarget(at loadbalancer.Frontend) netip.AddrPort {
	if to, paused := l.lookup(at); !paused {
		return to
	}
	return netip.AddrPort{}
}

// lookup returns a port's target, and whether the port is paused.
func (l *loopback) lookup(at loadbalancer.Frontend) (to netip.AddrPort, paused bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_, paused = l.paused[at]
	return l.desired[at], paused
}

// target returns where a connection to a port goes. It waits while a loopback-only port is paused; the
// table holds the connections to all others. The result is invalid if there is no target.
func (l *loopback) target(ctx context.Context, at loadbalancer.Frontend) netip.AddrPort {
	ctx, cancel := context.WithTimeout(ctx, loopbackDialTimeout)
	defer cancel()

	for {
		if to, paused := l.lookup(at); !paused {
			return to
		}
		if !pause(ctx, loopbackPollInterval) {
			return netip.AddrPort{}
		}
	}
}

// serve proxies connections until the listener is closed and all connections have ended.
func (l *loopback) serve(ctx context.Context, ln net.Listener, at loadbalancer.Frontend) {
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
