package dataplane

import (
	"context"
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// hello is a program that greets and ends.
func hello(t *testing.T, at string) {
	t.Helper()
	l, err := net.Listen("tcp4", at)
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
			b, _ := io.ReadAll(c) // until its client has said all
			_, _ = c.Write(append([]byte("hello "), b...))
			_ = c.Close()
		}
	}()
}

func greet(at string) string {
	c, err := net.Dial("tcp4", at)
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

func TestPortsOfPodsAnswerAtTheLoopback(t *testing.T) {
	self := netip.MustParseAddr("127.0.0.77") // in place of the machine's address
	// The ports are chosen on 127.0.0.1 and stay bound there until the code under test opens them,
	// so that no other process gets them.
	reserved := map[uint16]net.Listener{}
	start := func() netip.AddrPort {
		own, err := net.Listen("tcp4", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = own.Close() })
		at := netip.AddrPortFrom(self, own.Addr().(*net.TCPAddr).AddrPort().Port())
		reserved[at.Port()] = own
		hello(t, at.String())
		return at
	}
	web, taken, db := start(), start(), start()
	opened := make(chan netip.AddrPort, 64)
	l := newLoopback(func(ctx context.Context, at netip.AddrPort) (net.Listener, error) {
		defer func() { opened <- at }()
		if own := reserved[at.Port()]; own != nil && at.Port() != taken.Port() {
			_ = own.Close()
		}
		return new(net.ListenConfig).Listen(ctx, "tcp4", at.String())
	})
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- l.run(ctx) }()
	private := loadbalancer.Frontend{Addr: netip.MustParseAddr("127.0.0.1"), Protocol: loadbalancer.TCP, Port: db.Port()}
	all := func(port uint16) loadbalancer.Frontend {
		return loadbalancer.Frontend{Protocol: loadbalancer.TCP, Port: port}
	}
	c := loadbalancer.Change{Put: map[loadbalancer.Frontend]loadbalancer.Service{
		all(web.Port()): {}, all(taken.Port()): {}, private: {Endpoints: []netip.AddrPort{db}},
		{Protocol: loadbalancer.UDP, Port: 9}: {}, {Addr: netip.MustParseAddr("10.96.0.7"), Protocol: loadbalancer.TCP, Port: 80}: {},
	}}
	l.take(&c, self)
	if _, there := c.Put[private]; there || len(c.Put) != 4 {
		t.Errorf("the kernel is to do %v", c.Put)
	}
	for range 3 {
		<-opened
	}
	for _, port := range []uint16{web.Port(), db.Port()} {
		if got := greet(netip.AddrPortFrom(private.Addr, port).String()); got != "hello you" {
			t.Errorf("at the loopback answers %q", got)
		}
	}
	stop()
	if err := <-done; err != nil {
		t.Error(err)
	}
	if c, err := net.Dial("tcp4", netip.AddrPortFrom(private.Addr, web.Port()).String()); err == nil {
		_ = c.Close()
		t.Error("somebody answers at the loopback though nobody serves it")
	}
}
