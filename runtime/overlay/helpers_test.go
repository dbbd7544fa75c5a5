//go:build kernel

package overlay

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"runtime"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// testNS is a network namespace that simulates a node, a Pod, a switch or a router. Its contents
// are destroyed with it.
type testNS struct {
	tb testing.TB
	ns netns.NsHandle
	h  *netlink.Handle
	f  *Fabric // set for nodes only
}

// newTestNS creates a namespace that has only lo, which is up.
func newTestNS(tb testing.TB) *testNS {
	tb.Helper()
	m := &testNS{tb: tb}
	created := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread exits in the new namespace
		var err error
		m.ns, err = netns.New()
		created <- err
	}()
	must(tb, <-created)
	var err error
	m.h, err = netlink.NewHandleAt(m.ns, unix.NETLINK_ROUTE)
	must(tb, err)
	tb.Cleanup(func() {
		m.h.Close()
		_ = m.ns.Close()
	})
	must(tb, m.h.LinkSetUp(m.link("lo")))
	return m
}

// host creates a node with a Fabric.
func host(tb testing.TB) *testNS {
	tb.Helper()
	m := newTestNS(tb)
	var err error
	m.f, err = OpenAt(m.ns, slog.New(slog.DiscardHandler))
	must(tb, err)
	tb.Cleanup(func() { _ = m.f.Close() })
	return m
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func (m *testNS) link(name string) netlink.Link {
	m.tb.Helper()
	l, err := m.h.LinkByName(name)
	must(m.tb, err)
	return l
}

func (m *testNS) write(path, value string) {
	m.tb.Helper()
	must(m.tb, inNamespace(m.ns, func() error { return os.WriteFile("/proc/sys/net/"+path, []byte(value), 0) }))
}

// cable connects two namespaces with a veth pair. The addresses may be empty.
func cable(a *testNS, nameA, addrA string, b *testNS, nameB, addrB string) {
	a.tb.Helper()
	v := netlink.NewVeth(netlink.LinkAttrs{Name: nameA, MTU: 1500})
	v.PeerName = nameB
	v.PeerNamespace = netlink.NsFd(b.ns)
	v.PeerMTU = 1500
	must(a.tb, a.h.LinkAdd(v))
	a.address(nameA, addrA)
	b.address(nameB, addrB)
	a.link(nameA) // reading a link applies its pending carrier change
}

func (m *testNS) address(link, addr string) {
	m.tb.Helper()
	if addr != "" {
		p := netip.MustParsePrefix(addr)
		must(m.tb, m.h.AddrAdd(m.link(link), &netlink.Addr{IPNet: ipNet(p)}))
	}
	must(m.tb, m.h.LinkSetUp(m.link(link)))
}

// bridge connects the eth0 of each node, with the given address, to one link.
func bridge(tb testing.TB, addrs map[*testNS]string) *testNS {
	tb.Helper()
	sw := newTestNS(tb)
	must(tb, sw.h.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "br0"}}))
	must(tb, sw.h.LinkSetUp(sw.link("br0")))
	for m, addr := range addrs {
		sw.plug(m, addr)
	}
	return sw
}

func (m *testNS) plug(other *testNS, addr string) {
	m.tb.Helper()
	links, err := m.h.LinkList()
	must(m.tb, err)
	port := fmt.Sprintf("p%d", len(links))
	cable(other, "eth0", addr, m, port, "")
	must(m.tb, m.h.LinkSetMaster(m.link(port), m.link("br0")))
}

// router creates a namespace that forwards between the subnets that attach adds. It has no routes
// to Pods.
func router(tb testing.TB) *testNS {
	tb.Helper()
	r := newTestNS(tb)
	r.write("ipv4/ip_forward", "1")
	return r
}

func (m *testNS) attach(other *testNS, port, routerAddr, hostAddr string) {
	m.tb.Helper()
	cable(other, "eth0", hostAddr, m, port, routerAddr)
	other.defaultVia(netip.MustParsePrefix(routerAddr).Addr())
}

func (m *testNS) defaultVia(gateway netip.Addr) {
	m.tb.Helper()
	must(m.tb, m.h.RouteReplace(&netlink.Route{Dst: ipNet(netip.MustParsePrefix("0.0.0.0/0")), Gw: gateway.AsSlice()}))
}

// pod creates a Pod on m, with one address and a default route, like a real Pod.
func (m *testNS) pod(addr string, mtu int) *testNS {
	m.tb.Helper()
	p := newTestNS(m.tb)
	a := netip.MustParseAddr(addr)
	name := fmt.Sprintf("sk-p%d", a.As4()[3])
	hostMAC := net.HardwareAddr{2, 0x73, 0x6b, 0, 0, 1}
	podMAC := net.HardwareAddr{6, 0x73, 0, 0, 0, 1}
	v := netlink.NewVeth(netlink.LinkAttrs{Name: name, MTU: mtu, HardwareAddr: hostMAC})
	v.PeerName = "eth0"
	v.PeerNamespace = netlink.NsFd(p.ns)
	v.PeerHardwareAddr = podMAC
	v.PeerMTU = uint32(mtu)
	must(m.tb, m.h.LinkAdd(v))
	must(m.tb, m.h.LinkSetARPOff(m.link(name)))
	must(m.tb, m.h.LinkSetUp(m.link(name)))
	p.address("eth0", addr+"/32")
	gateway := net.IPv4(169, 254, 1, 1)
	must(m.tb, p.h.NeighSet(&netlink.Neigh{LinkIndex: p.link("eth0").Attrs().Index, State: netlink.NUD_PERMANENT, IP: gateway, HardwareAddr: hostMAC}))
	must(m.tb, p.h.RouteAdd(&netlink.Route{Gw: gateway, LinkIndex: p.link("eth0").Attrs().Index, Flags: unix.RTNH_F_ONLINK, Dst: ipNet(netip.MustParsePrefix("0.0.0.0/0"))}))
	index := m.link(name).Attrs().Index
	must(m.tb, m.h.NeighSet(&netlink.Neigh{LinkIndex: index, State: netlink.NUD_PERMANENT, IP: a.AsSlice(), HardwareAddr: podMAC}))
	must(m.tb, m.h.RouteAdd(&netlink.Route{Dst: ipNet(netip.PrefixFrom(a, 32)), LinkIndex: index, Scope: unix.RT_SCOPE_LINK, Protocol: 73}))
	return p
}

const (
	// replyTimeout bounds the wait for an expected reply. Only a failing test reaches it.
	replyTimeout = 30 * time.Second
	// dropTimeout is how long a test waits before it considers a packet dropped.
	dropTimeout = 300 * time.Millisecond
)

func (m *testNS) listen() net.Listener {
	m.tb.Helper()
	var l net.Listener
	must(m.tb, inNamespace(m.ns, func() (err error) {
		l, err = net.Listen("tcp4", ":0")
		return err
	}))
	m.tb.Cleanup(func() { _ = l.Close() })
	return l
}

// dial connects from m.
func (m *testNS) dial(network, addr string, limit time.Duration) (net.Conn, error) {
	var c net.Conn
	err := inNamespace(m.ns, func() (err error) {
		c, err = (&net.Dialer{Timeout: limit}).Dial(network, addr)
		return err
	})
	return c, err
}

// echo starts a TCP and UDP echo server in m and returns its port.
func (m *testNS) echo() int {
	m.tb.Helper()
	l := m.listen()
	port := l.Addr().(*net.TCPAddr).Port
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				_, _ = io.Copy(c, c)
				_ = c.Close()
			}()
		}
	}()
	var pc net.PacketConn
	must(m.tb, inNamespace(m.ns, func() (err error) {
		pc, err = net.ListenPacket("udp4", fmt.Sprintf(":%d", port))
		return err
	}))
	m.tb.Cleanup(func() { _ = pc.Close() })
	go func() {
		b := make([]byte, 1<<16)
		for {
			n, from, err := pc.ReadFrom(b)
			if err != nil {
				return
			}
			_, _ = pc.WriteTo(b[:n], from)
		}
	}()
	return port
}

// reach sends an IP packet of size bytes from m to an echo server, then a TCP stream of 256 KiB,
// and waits for both to come back.
func (m *testNS) reach(addr string, port, size int) error {
	to := fmt.Sprintf("%s:%d", addr, port)
	u, err := m.dial("udp4", to, replyTimeout)
	if err != nil {
		return fmt.Errorf("dial: %w", err)
	}
	defer u.Close()
	_ = u.SetDeadline(time.Now().Add(replyTimeout))
	payload := make([]byte, size-28)
	if _, err := u.Write(payload); err != nil {
		return fmt.Errorf("send a packet of %d bytes: %w", size, err)
	}
	if n, err := u.Read(payload); err != nil || n != size-28 {
		return fmt.Errorf("a packet of %d bytes came back as %d: %w", size, n, err)
	}
	c, err := m.dial("tcp4", to, replyTimeout)
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer c.Close()
	return roundTrip(c, 256<<10)
}

// roundTrip sends n bytes to an echo server and reads them back.
func roundTrip(c net.Conn, n int) error {
	_ = c.SetDeadline(time.Now().Add(replyTimeout))
	sent := make(chan error, 1)
	go func() {
		_, err := c.Write(make([]byte, n))
		sent <- err
	}()
	_, err := io.ReadFull(c, make([]byte, n))
	return errors.Join(err, <-sent)
}

var (
	pods     = netip.MustParsePrefix("10.64.0.0/12")
	services = netip.MustParsePrefix("10.96.0.0/16")
)

// peer returns node n, whose Pod block is 10.64.n.0/24.
func peer(n int, addr string) Peer {
	return Peer{
		Name: fmt.Sprintf("m%d", n), Addr: netip.MustParseAddr(addr),
		Blocks: []netip.Prefix{netip.MustParsePrefix(fmt.Sprintf("10.64.%d.0/24", n))},
	}
}

// set configures each node with all the others as its peers. peers is in the same order as nodes.
func set(tb testing.TB, c Config, nodes []*testNS, peers []Peer) {
	tb.Helper()
	for i, m := range nodes {
		cfg := c
		cfg.Self = peers[i]
		cfg.Peers = append(append([]Peer{}, peers[:i]...), peers[i+1:]...)
		cfg.Pods = pods
		if !cfg.Services.IsValid() {
			cfg.Services = services
		}
		if err := m.f.Set(tb.Context(), cfg); err != nil {
			tb.Fatalf("set %s: %v", peers[i].Name, err)
		}
	}
}

// checkInSync fails the test if Check reports a difference.
func checkInSync(tb testing.TB, nodes ...*testNS) {
	tb.Helper()
	for i, m := range nodes {
		found, err := m.f.Check(tb.Context())
		if err != nil || len(found) > 0 {
			tb.Errorf("node %d: Check() = %q, %v, want no problems", i, found, err)
		}
	}
}

func addr(s string) netip.Addr { return netip.MustParseAddr(s) }
