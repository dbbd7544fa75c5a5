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

func TestQuestionsToTheLoopbackReachTheMachinesNameserver(t *testing.T) {
	p := open(t)
	by := container.Redirect{From: netip.MustParseAddr("127.0.0.11"), To: netip.MustParseAddr("169.254.53.53")}
	onMachine(t, func() {
		lo, err := netlink.LinkByName("lo")
		if err != nil {
			t.Error(err)
			return
		}
		if err := netlink.AddrAdd(lo, &netlink.Addr{IPNet: host32(by.To)}); err != nil {
			t.Error(err)
		}
		if err := netlink.LinkSetUp(lo); err != nil {
			t.Error(err)
		}
		for range 2 { // the second time it is there
			if err := p.Set(Spec{Name: "a", Hostname: "a", Address: netip.MustParseAddr("10.64.0.1"), Resolver: by}); err != nil {
				t.Error(err)
			}
		}
		packets, err := net.ListenPacket("udp4", by.To.String()+":53")
		if err != nil {
			t.Error(err)
			return
		}
		defer packets.Close()
		streams, err := net.Listen("tcp4", by.To.String()+":53")
		if err != nil {
			t.Error(err)
			return
		}
		defer streams.Close()
		go func() { // ends as its socket is closed
			buf := make([]byte, 16)
			for {
				n, from, err := packets.ReadFrom(buf)
				if err != nil {
					return
				}
				_, _ = packets.WriteTo(append(buf[:n], []byte(" "+from.(*net.UDPAddr).IP.String())...), from) //nolint:forcetypeassert // it is UDP's
			}
		}()
		go func() { // likewise
			for {
				c, err := streams.Accept()
				if err != nil {
					return
				}
				_, _ = c.Write([]byte("hello " + c.RemoteAddr().(*net.TCPAddr).IP.String())) //nolint:forcetypeassert // it is TCP's
				_ = c.Close()
			}
		}()
		for _, network := range []string{"udp", "tcp"} {
			if got, want := asked(t, p, network, by.From.String()+":53"), "hello 10.64.0.1"; got != want {
				t.Errorf("%s: %q, want %q", network, got, want)
			}
		}
		if got := asked(t, p, "tcp", by.From.String()+":54"); got != "" {
			t.Errorf("another port answers %q", got)
		}
	})
}

// asked is what answers a Pod at an address.
func asked(t *testing.T, p *Namespaces, network, address string) string {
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
