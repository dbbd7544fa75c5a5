//go:build kernel

package network

import (
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/skein-dev/skein/runtime/container"
)

func TestRedirectsOfResolverAndGateway(t *testing.T) {
	p := open(t)
	redirect := container.Redirect{From: netip.MustParseAddr("127.0.0.11"), To: netip.MustParseAddr("169.254.53.53")}
	inHostNS(t, func() {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			t.Error(err)
			return
		}
		if err := netlink.AddrAdd(lo, &netlink.Addr{IPNet: host32(redirect.To)}); err != nil {
			t.Error(err)
		}
		if err := netlink.LinkSetUp(lo); err != nil {
			t.Error(err)
		}
		for range 2 { // the second call finds the existing table
			if err := p.Set(Spec{Name: "a", Hostname: "a", Address: netip.MustParseAddr("10.64.0.1"), Resolver: redirect, GatewayTo: redirect.To}); err != nil {
				t.Error(err)
			}
		}
		udpConn, err := net.ListenPacket("udp4", redirect.To.String()+":53")
		if err != nil {
			t.Error(err)
			return
		}
		defer udpConn.Close()
		tcpListener, err := net.Listen("tcp4", redirect.To.String()+":53")
		if err != nil {
			t.Error(err)
			return
		}
		defer tcpListener.Close()
		go func() { // exits when the socket is closed
			buf := make([]byte, 16)
			for {
				n, from, err := udpConn.ReadFrom(buf)
				if err != nil {
					return
				}
				_, _ = udpConn.WriteTo(append(buf[:n], []byte(" "+from.(*net.UDPAddr).IP.String())...), from)
			}
		}()
		go func() { // exits when the socket is closed
			for {
				c, err := tcpListener.Accept()
				if err != nil {
					return
				}
				_, _ = c.Write([]byte("hello " + c.RemoteAddr().(*net.TCPAddr).IP.String()))
				_ = c.Close()
			}
		}()
		for _, network := range []string{"udp", "tcp"} {
			if got, want := requestFromPod(t, p, network, redirect.From.String()+":53"), "hello 10.64.0.1"; got != want {
				t.Errorf("%s: %q, want %q", network, got, want)
			}
			if got, want := requestFromPod(t, p, network, Gateway.String()+":53"), "hello 10.64.0.1"; got != want {
				t.Errorf("%s, at the gateway: %q, want %q", network, got, want)
			}
		}
		if got := requestFromPod(t, p, "tcp", redirect.From.String()+":54"); got != "" {
			t.Errorf("another port replied %q", got)
		}
	})
}

// requestFromPod sends a request from the Pod to address and returns the reply.
func requestFromPod(t *testing.T, p *Namespaces, network, address string) string {
	t.Helper()
	conn, err := p.Dial(t.Context(), "a", network, address)
	if err != nil {
		return ""
	}
	defer conn.Close()
	if _, err := conn.Write([]byte("hello")); err != nil {
		t.Error(err)
	}
	buf := make([]byte, 64)
	_ = conn.SetReadDeadline(time.Now().Add(30 * time.Second))
	n, err := conn.Read(buf)
	if err != nil {
		t.Errorf("%s: %v", network, err)
	}
	return string(buf[:n])
}
