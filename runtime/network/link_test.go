//go:build kernel

package network

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// inHostNS runs f on a thread in a new network namespace that stands in for the host.
func inHostNS(t *testing.T, f func()) {
	t.Helper()
	err := onThrowawayThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		if err := os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0); err != nil {
			return err
		}
		f()
		return nil
	})
	if err != nil {
		t.Error(err)
	}
}

func setupPod(t *testing.T, p *Namespaces, name, addr string) {
	t.Helper()
	if err := p.Set(Spec{Name: name, Hostname: name, Address: netip.MustParseAddr(addr), MTU: 1450}); err != nil {
		t.Error(err)
	}
}

// send sends a datagram from one Pod to another, and returns what was received and its source.
func send(t *testing.T, p *Namespaces, from, to, addr string) string {
	t.Helper()
	var ln net.PacketConn
	inside(t, p, to, []Kind{Net}, func() (err error) {
		ln, err = net.ListenPacket("udp4", addr+":7")
		return err
	})
	if ln == nil {
		return ""
	}
	defer ln.Close()
	conn, err := p.Dial(t.Context(), from, "udp", addr+":7")
	if err != nil {
		t.Error(err)
		return ""
	}
	defer conn.Close()
	if _, err := conn.Write([]byte("hello")); err != nil {
		t.Error(err)
		return ""
	}
	buf := make([]byte, 16)
	for range 20 {
		_ = ln.SetReadDeadline(time.Now().Add(100 * time.Millisecond))
		if n, peer, err := ln.ReadFrom(buf); err == nil {
			host, _, _ := net.SplitHostPort(peer.String())
			return string(buf[:n]) + " from " + host
		}
		_, _ = conn.Write([]byte("hello")) // resend in case it was lost
	}
	return "nothing"
}

func TestPodToPodKeepsSourceAddress(t *testing.T) {
	t.Parallel()
	p := open(t)
	inHostNS(t, func() {
		setupPod(t, p, "a", "10.64.0.1")
		setupPod(t, p, "b", "10.64.0.2")
		if got, want := send(t, p, "a", "b", "10.64.0.2"), "hello from 10.64.0.1"; got != want {
			t.Errorf("a to b: %q, want %q", got, want)
		}
	})
}

func link(t *testing.T, pod string) netlink.Link {
	t.Helper()
	l, err := netlink.LinkByName(LinkName(pod))
	if err != nil {
		t.Error(err)
	}
	return l
}

func TestSetKeepsExistingLink(t *testing.T) {
	t.Parallel()
	p := open(t)
	inHostNS(t, func() {
		setupPod(t, p, "a", "10.64.0.1")
		before := link(t, "a").Attrs().Index
		setupPod(t, p, "a", "10.64.0.1")
		if after := link(t, "a").Attrs().Index; after != before {
			t.Errorf("link index changed from %d to %d", before, after)
		}
	})
}

func TestMTUChangeKeepsLink(t *testing.T) {
	t.Parallel()
	p := open(t)
	inHostNS(t, func() {
		setupPod(t, p, "a", "10.64.0.1")
		before := link(t, "a").Attrs().Index
		if err := p.Set(Spec{Name: "a", Hostname: "a", Address: netip.MustParseAddr("10.64.0.1"), MTU: 1400}); err != nil {
			t.Error(err)
		}
		after := link(t, "a").Attrs()
		if after.Index != before || after.MTU != 1400 {
			t.Errorf("link %d with MTU %d, want %d with 1400", after.Index, after.MTU, before)
		}
		_ = p.withPodEnd("a", func(_ *netlink.Handle, end netlink.Link) error {
			if end.Attrs().MTU != 1400 {
				t.Errorf("the Pod's end has MTU %d, want 1400", end.Attrs().MTU)
			}
			return nil
		})
	})
}

func TestSetRepairsLink(t *testing.T) {
	t.Parallel()
	var current *Namespaces
	faults := map[string]func(t *testing.T){
		"link deleted": func(t *testing.T) {
			if err := netlink.LinkDel(link(t, "b")); err != nil {
				t.Error(err)
			}
		},
		"route deleted": func(t *testing.T) {
			if err := netlink.RouteDel(routeTo(netip.MustParseAddr("10.64.0.2"), link(t, "b").Attrs().Index)); err != nil {
				t.Error(err)
			}
		},
		"alias missing": func(t *testing.T) {
			if err := netlink.LinkSetAlias(link(t, "b"), "half"); err != nil {
				t.Error(err)
			}
		},
		"Pod end down": func(t *testing.T) {
			inside(t, current, "b", []Kind{Net}, func() error {
				end, err := netlink.LinkByName(podLinkName)
				if err != nil {
					return err
				}
				return netlink.LinkSetDown(end)
			})
		},
		"host end down": func(t *testing.T) {
			if err := netlink.LinkSetDown(link(t, "b")); err != nil {
				t.Error(err)
			}
		},
	}
	for name, fault := range faults {
		t.Run(name, func(t *testing.T) {
			p := open(t)
			current = p
			inHostNS(t, func() {
				setupPod(t, p, "a", "10.64.0.1")
				setupPod(t, p, "b", "10.64.0.2")
				fault(t)
				setupPod(t, p, "b", "10.64.0.2")
				if got, want := send(t, p, "a", "b", "10.64.0.2"), "hello from 10.64.0.1"; got != want {
					t.Errorf("a to b: %q, want %q", got, want)
				}
			})
		})
	}
}

func TestSpoofedPodAddressIsDropped(t *testing.T) {
	t.Parallel()
	p := open(t)
	inHostNS(t, func() {
		setupPod(t, p, "a", "10.64.0.1")
		setupPod(t, p, "b", "10.64.0.2")
		err := p.withPodEnd("a", func(h *netlink.Handle, end netlink.Link) error {
			for _, err := range []error{
				h.AddrAdd(end, &netlink.Addr{IPNet: host32(netip.MustParseAddr("10.64.0.9"))}),
				h.RouteReplace(&netlink.Route{LinkIndex: end.Attrs().Index, Gw: Gateway.AsSlice(), Flags: int(netlink.FLAG_ONLINK), Src: net.IPv4(10, 64, 0, 9)}),
			} {
				if err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			t.Error(err)
		}
		if got := send(t, p, "a", "b", "10.64.0.2"); !strings.HasPrefix(got, "nothing") {
			t.Errorf("b received %q, want the spoofed packet dropped", got)
		}
	})
}

func TestRemoveLinksIncludesDeletedPods(t *testing.T) {
	t.Parallel()
	p := open(t)
	inHostNS(t, func() {
		setupPod(t, p, "a", "10.64.0.1")
		setupPod(t, p, "b", "10.64.0.2")
		held, err := os.Open(p.Path("b", Net)) // keeps the namespace alive
		if err != nil {
			t.Error(err)
			return
		}
		defer held.Close()
		if err := p.Remove("b"); err != nil {
			t.Error(err)
		}
		if routes, _ := netlink.RouteGet(net.IPv4(10, 64, 0, 2)); len(routes) > 0 {
			t.Errorf("the deleted Pod's address still has routes %v", routes)
		}
		if err := RemoveLinks(); err != nil {
			t.Error(err)
		}
		for _, pod := range []string{"a", "b"} {
			if _, err := netlink.LinkByName(LinkName(pod)); err == nil {
				t.Errorf("the link of %s still exists", pod)
			}
		}
	})
}

func BenchmarkSetupPod(b *testing.B) {
	dir := b.TempDir() + "/ns"
	p, err := Open(dir)
	if err != nil {
		b.Fatal(err)
	}
	err = onThrowawayThread(func() error {
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			return err
		}
		for i := 0; b.Loop(); i++ {
			name := "p" + time.Now().Format("150405.000000000")
			addr := netip.AddrFrom4([4]byte{10, 64, byte(i >> 8), byte(i)})
			if err := p.Set(Spec{Name: name, Hostname: "a", Address: addr, MTU: 1500}); err != nil {
				b.Error(err)
			}
			b.StopTimer()
			if err := p.Remove(name); err != nil {
				b.Error(err)
			}
			b.StartTimer()
		}
		return nil
	})
	if err := errors.Join(err, p.Close()); err != nil {
		b.Error(err)
	}
}
