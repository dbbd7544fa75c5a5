package dataplane

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/skein-dev/skein/runtime/loadbalancer"
)

func openUDP(t *testing.T) (*net.UDPConn, netip.AddrPort) {
	t.Helper()
	conn, err := listenUDP(netip.MustParseAddrPort("127.0.0.1:0"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	return conn, netip.MustParseAddrPort(conn.LocalAddr().String())
}

func sendText(t *testing.T, from *net.UDPConn, to netip.AddrPort, text string) {
	t.Helper()
	if _, err := from.WriteToUDPAddrPort([]byte(text), to); err != nil {
		t.Fatal(err)
	}
}

// expectText reads a datagram, and returns its sender.
func expectText(t *testing.T, conn *net.UDPConn, want string) netip.AddrPort {
	t.Helper()
	buf := make([]byte, 100)
	n, from, err := conn.ReadFromUDPAddrPort(buf)
	if got := string(buf[:n]); err != nil || got != want {
		t.Fatalf("received %q (%v), want %q", got, err, want)
	}
	return from
}

func TestLoopbackProxiesUDP(t *testing.T) {
	t.Parallel()
	socket, at := openUDP(t)
	l := newLoopback(func(context.Context, netip.AddrPort) (net.Listener, error) { return nil, errors.ErrUnsupported })
	l.listenUDP = func(netip.AddrPort) (*net.UDPConn, error) { return socket, nil }
	port := loadbalancer.Frontend{Addr: at.Addr(), Protocol: loadbalancer.UDP, Port: at.Port()}
	publish := func(pod netip.AddrPort) {
		put := map[loadbalancer.Frontend]loadbalancer.Service{port: {Endpoints: []netip.AddrPort{pod}}}
		l.update(&loadbalancer.Change{Put: put}, netip.Addr{})
	}
	pod, podAddr := openUDP(t)
	publish(podAddr)
	done := make(chan error, 1)
	go func() { done <- l.run(t.Context()) }()
	t.Cleanup(func() { <-done })

	// Each client gets its own reply, also beyond the limit of sessions.
	var client *net.UDPConn
	for i := range maxUDPSessions + 2 {
		client, _ = openUDP(t)
		sendText(t, client, at, fmt.Sprint("query ", i))
		session := expectText(t, pod, fmt.Sprint("query ", i))
		sendText(t, pod, session, fmt.Sprint("reply ", i))
		if from := expectText(t, client, fmt.Sprint("reply ", i)); from != at {
			t.Fatalf("the reply is from %v, want %v", from, at)
		}
	}

	// A client follows the port to a new Pod.
	next, nextAddr := openUDP(t)
	publish(nextAddr)
	sendText(t, client, at, "again")
	expectText(t, next, "again")
}

func TestUDPRangeLeavesRoomForTCPPorts(t *testing.T) {
	t.Parallel()
	tcpOpened := make(chan struct{}, 1)
	l := newLoopback(func(ctx context.Context, _ netip.AddrPort) (net.Listener, error) {
		tcpOpened <- struct{}{}
		return new(net.ListenConfig).Listen(ctx, "tcp4", "127.0.0.1:0")
	})
	udpOpened := make(chan struct{}, maxLoopbackPorts)
	l.listenUDP = func(at netip.AddrPort) (*net.UDPConn, error) {
		udpOpened <- struct{}{}
		return listenUDP(netip.AddrPortFrom(at.Addr(), 0))
	}
	publish := func(protocol loadbalancer.Protocol, port uint16) {
		put := map[loadbalancer.Frontend]loadbalancer.Service{{Protocol: protocol, Port: port}: {}}
		l.update(&loadbalancer.Change{Put: put}, netip.Addr{})
	}

	for i := range uint16(maxLoopbackPorts) {
		publish(loadbalancer.UDP, 10000+i)
	}
	done := make(chan error, 1)
	go func() { done <- l.run(t.Context()) }()
	t.Cleanup(func() { <-done })
	for range maxLoopbackPorts {
		<-udpOpened
	}

	publish(loadbalancer.TCP, 80)
	select {
	case <-tcpOpened:
	case <-time.After(time.Minute):
		t.Error("the TCP port was not opened")
	}
}

func TestLoopbackDropsDatagramsWhilePaused(t *testing.T) {
	t.Parallel()
	socket, at := openUDP(t)
	pod, podAddr := openUDP(t)
	port := loadbalancer.Frontend{Addr: at.Addr(), Protocol: loadbalancer.UDP, Port: at.Port()}
	l := newLoopback(nil)
	l.update(&loadbalancer.Change{
		Put:      map[loadbalancer.Frontend]loadbalancer.Service{port: {Endpoints: []netip.AddrPort{podAddr}}},
		Closures: &loadbalancer.Closures{Paused: map[loadbalancer.Frontend][]netip.Addr{port: nil}},
	}, netip.Addr{})

	// The pause ends after the first datagram.
	target := func() netip.AddrPort {
		defer l.update(&loadbalancer.Change{Closures: &loadbalancer.Closures{}}, netip.Addr{})
		return l.datagramTarget(port)
	}
	go proxyDatagrams(socket, target)

	client, _ := openUDP(t)
	sendText(t, client, at, "during the trial")
	sendText(t, client, at, "after it")
	expectText(t, pod, "after it")
}
