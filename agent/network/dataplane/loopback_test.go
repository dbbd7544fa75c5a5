package dataplane

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// serveHello starts a server that answers each connection with a greeting and closes it.
func serveHello(t *testing.T, addr string) {
	t.Helper()
	l, err := net.Listen("tcp4", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			b, _ := io.ReadAll(c) // until the client closes its write side
			_, _ = c.Write(append([]byte("hello "), b...))
			_ = c.Close()
		}
	}()
}

func greet(addr string) string {
	c, err := net.Dial("tcp4", addr)
	if err != nil {
		return err.Error()
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	_, _ = c.Write([]byte("you"))
	_ = c.(*net.TCPConn).CloseWrite()
	b, _ := io.ReadAll(c)
	return string(b)
}

func TestLoopbackProxy(t *testing.T) {
	self := netip.MustParseAddr("127.0.0.77") // stands in for the node's address
	// The ports are chosen on 127.0.0.1 and stay bound there until the code under test opens them,
	// so that no other process gets them.
	reserved := map[uint16]net.Listener{}
	start := func() netip.AddrPort {
		ln, err := net.Listen("tcp4", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = ln.Close() })
		addr := netip.AddrPortFrom(self, ln.Addr().(*net.TCPAddr).AddrPort().Port())
		reserved[addr.Port()] = ln
		serveHello(t, addr.String())
		return addr
	}
	web, taken, db := start(), start(), start()
	opened := make(chan netip.AddrPort, 64)
	l := newLoopback(func(ctx context.Context, addr netip.AddrPort) (net.Listener, error) {
		defer func() { opened <- addr }()
		if ln := reserved[addr.Port()]; ln != nil && addr.Port() != taken.Port() {
			_ = ln.Close()
		}
		return new(net.ListenConfig).Listen(ctx, "tcp4", addr.String())
	})
	l.listenUDP = func(netip.AddrPort) (*net.UDPConn, error) { return nil, errors.ErrUnsupported }
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- l.run(ctx) }()
	private := loadbalancer.Frontend{Addr: netip.MustParseAddr("127.0.0.1"), Protocol: loadbalancer.TCP, Port: db.Port()}
	wildcard := func(port uint16) loadbalancer.Frontend {
		return loadbalancer.Frontend{Protocol: loadbalancer.TCP, Port: port}
	}
	c := loadbalancer.Change{Put: map[loadbalancer.Frontend]loadbalancer.Service{
		wildcard(web.Port()): {}, wildcard(taken.Port()): {}, private: {Endpoints: []netip.AddrPort{db}},
		{Protocol: loadbalancer.UDP, Port: 9}: {}, {Addr: netip.MustParseAddr("10.96.0.7"), Protocol: loadbalancer.TCP, Port: 80}: {},
	}}
	l.update(&c, self)
	if _, ok := c.Put[private]; ok || len(c.Put) != 4 {
		t.Errorf("frontends left for the kernel = %v, want all but the loopback-only one", c.Put)
	}
	for range 3 {
		<-opened
	}
	for _, port := range []uint16{web.Port(), db.Port()} {
		if got := greet(netip.AddrPortFrom(private.Addr, port).String()); got != "hello you" {
			t.Errorf("got %q from loopback, want a greeting", got)
		}
	}
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
	if c, err := net.Dial("tcp4", netip.AddrPortFrom(private.Addr, web.Port()).String()); err == nil {
		_ = c.Close()
		t.Error("loopback port is still open after shutdown")
	}
}
