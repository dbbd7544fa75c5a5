//go:build kernel

package lab

import (
	"bytes"
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// runLab runs "skeind lab" with the given arguments on the named lab, and returns its new state.
func runLab(t *testing.T, name, args string) *Lab {
	t.Helper()
	words := strings.Fields(args)
	argv := append([]string{"lab", words[0], "--name", name}, words[1:]...)
	if out, err := exec.CommandContext(t.Context(), "/proc/self/exe", argv...).CombinedOutput(); err != nil {
		t.Fatalf("lab %s: %v: %s", args, err, out)
	}
	return loadLab(t, name)
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A flow is UDP traffic from one network namespace to another.
type flow struct {
	from, to string     // namespaces
	src      netip.Addr // optional
	dst      netip.Addr
	port     uint16
	size     int // IP packet size; optional
}

// send returns the source address that the receiver saw, or "dropped".
func (f flow) send(t *testing.T, timeout time.Duration) string {
	t.Helper()
	var sender, receiver *net.UDPConn
	must(t, inNamespace(f.to, func() (err error) {
		receiver, err = net.ListenUDP("udp4", &net.UDPAddr{Port: int(f.port)})
		return err
	}))
	defer receiver.Close()
	must(t, inNamespace(f.from, func() (err error) {
		sender, err = net.ListenUDP("udp4", &net.UDPAddr{IP: f.src.AsSlice()})
		return err
	}))
	defer sender.Close()
	const headers = 28
	packet := make([]byte, max(f.size-headers, 1))
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); {
		_, err := sender.WriteToUDPAddrPort(packet, netip.AddrPortFrom(f.dst, f.port))
		must(t, err)
		receiver.SetDeadline(time.Now().Add(20 * time.Millisecond))
		if _, from, err := receiver.ReadFromUDPAddrPort(packet); err == nil {
			return from.Addr().Unmap().String()
		}
	}
	return "dropped"
}

func (f flow) expect(t *testing.T, when string, pass bool) {
	t.Helper()
	timeout := 60 * time.Millisecond
	if pass {
		timeout = replyTimeout
	}
	if got := f.send(t, timeout); (got != "dropped") != pass {
		t.Errorf("%s: %+v: got %s, want pass = %v", when, f, got, pass)
	}
}

func between(l *Lab, from, to int, port uint16) flow {
	a, b := l.Nodes[from-1], l.Nodes[to-1]
	return flow{from: l.namespace(a), to: l.namespace(b), dst: l.public(b), port: port}
}

func TestFilterDropsForeignAddresses(t *testing.T) {
	name := startLab(t, 2)
	l := loadLab(t, name)
	foreign := netip.MustParseAddr("10.213.0.222")
	must(t, l.withUplink(l.Nodes[1], func(h *netlink.Handle, link netlink.Link) error {
		return h.AddrAdd(link, &netlink.Addr{IPNet: &net.IPNet{IP: foreign.AsSlice(), Mask: mask()}})
	}))
	own, to, from := between(l, 1, 2, 9000), between(l, 1, 2, 9000), between(l, 2, 1, 9000)
	to.dst = foreign
	from.src = foreign
	for _, step := range []struct {
		command string
		pass    bool
	}{{"filter on", false}, {"heal", true}, {"up --filter", false}, {"filter off", true}, {"heal", false}, {"up --filter=false", true}} {
		runLab(t, name, step.command)
		own.expect(t, step.command, true)
		to.expect(t, step.command, step.pass)
		from.expect(t, step.command, step.pass)
	}
}

func TestFirewalls(t *testing.T) {
	name := startLab(t, 3)
	l := loadLab(t, name)
	// n1 reaches an address of n3 through n2, which exercises n2's forward hook.
	routed := between(l, 1, 3, 9000)
	routed.dst = netip.MustParseAddr("10.64.0.1")
	host := &net.IPNet{IP: routed.dst.AsSlice(), Mask: net.CIDRMask(32, 32)}
	for i, n := range l.Nodes {
		must(t, l.withUplink(n, func(h *netlink.Handle, link netlink.Link) error {
			if i == 2 {
				return h.AddrAdd(link, &netlink.Addr{IPNet: host})
			}
			return h.RouteAdd(&netlink.Route{Dst: host, Gw: l.Nodes[i+1].addr().AsSlice()})
		}))
	}
	must(t, inNamespace(l.namespace(l.Nodes[1]), func() error {
		return errors.Join(
			os.WriteFile("/proc/sys/net/ipv4/ip_forward", []byte("1"), 0),
			os.WriteFile("/proc/sys/net/ipv4/conf/all/send_redirects", []byte("0"), 0),
			os.WriteFile("/proc/sys/net/ipv4/conf/eth0/send_redirects", []byte("0"), 0))
	}))
	for _, step := range []struct {
		command, link  string
		input, forward bool
	}{
		{"firewall n2 ufw", "up, firewall ufw", false, false},
		{"firewall n2 docker", "up, firewall docker", true, false},
		{"exec n2 -- iptables -I DOCKER-USER -d 10.64.0.0/12 -j ACCEPT", "up, firewall docker", true, true},
		{"firewall n2 firewalld", "up, firewall firewalld", false, false},
		{"firewall n2 none", "up", true, true},
		{"firewall all ufw,docker", "up, firewall docker,ufw", false, false},
		{"heal", "up", true, true},
	} {
		l = runLab(t, name, step.command)
		expect(t, step.command, l.linkStatus(l.Nodes[1]), step.link)
		expect(t, step.command, ping(t, l, 1, 2, replyTimeout), "n2")
		between(l, 1, 2, 4789).expect(t, step.command, true)
		between(l, 1, 2, 53).expect(t, step.command, step.input)
		routed.expect(t, step.command, step.forward)
	}
}

// transfer sends 256 KiB over TCP from n1 to n2, and reports whether the data arrived in time.
func transfer(t *testing.T, l *Lab, timeout time.Duration) bool {
	t.Helper()
	var ln net.Listener
	must(t, inNamespace(l.namespace(l.Nodes[1]), func() (err error) {
		ln, err = net.Listen("tcp4", ":0")
		return err
	}))
	defer ln.Close()
	return transferTo(t, l, ln, timeout)
}

func transferTo(t *testing.T, l *Lab, ln net.Listener, timeout time.Duration) bool {
	t.Helper()
	var sender net.Conn
	must(t, inNamespace(l.namespace(l.Nodes[0]), func() (err error) {
		sender, err = net.DialTCP("tcp4", nil, &net.TCPAddr{IP: l.public(l.Nodes[1]).AsSlice(), Port: ln.Addr().(*net.TCPAddr).Port})
		return err
	}))
	defer sender.Close()
	receiver, err := ln.Accept()
	must(t, err)
	defer receiver.Close()
	const size = 256 << 10
	go sender.Write(bytes.Repeat([]byte{1}, size))
	receiver.SetDeadline(time.Now().Add(timeout))
	_, err = io.CopyN(io.Discard, receiver, size)
	return err == nil
}

func TestSmallMTU(t *testing.T) {
	name := startLab(t, 2)
	l := runLab(t, name, "blackhole n2 1300")
	for _, f := range []flow{between(l, 1, 2, 9000), between(l, 2, 1, 9000)} {
		f.size = 1300
		f.expect(t, "black hole", true)
		f.size = 1301
		f.expect(t, "black hole", false)
	}
	expect(t, "TCP into a black hole", transfer(t, l, noReplyTimeout), false)

	l = runLab(t, name, "mtu all 1300")
	expect(t, "TCP with a matching MTU", transfer(t, l, replyTimeout), true)
	expect(t, "status", states(l), "running up, MTU 1300; running up, MTU 1300, drops packets above 1300 bytes")

	l = runLab(t, name, "heal")
	must(t, l.withUplink(l.Nodes[0], func(_ *netlink.Handle, link netlink.Link) error {
		expect(t, "MTU and offload after heal", []int{link.Attrs().MTU, int(link.Attrs().GSOMaxSegs)}, []int{defaultMTU, defaultGSOSegments})
		return nil
	}))
	expect(t, "TCP after heal", transfer(t, l, replyTimeout), true)
}

func TestBlackHoleExemptsAgentsByDefault(t *testing.T) {
	name := startLab(t, 2)
	l := runLab(t, name, "stop n2") // frees the agents' port
	var ln net.Listener
	must(t, inNamespace(l.namespace(l.Nodes[1]), func() (err error) {
		ln, err = net.Listen("tcp4", ":7373")
		return err
	}))
	defer ln.Close()
	runLab(t, name, "blackhole all 1300")
	expect(t, "by default", transferTo(t, l, ln, replyTimeout), true)
	runLab(t, name, "blackhole all 1300 --agents")
	expect(t, "with --agents", transferTo(t, l, ln, noReplyTimeout), false)
}

func TestNAT(t *testing.T) {
	name := startLabWith(t, Options{Nodes: 3, NAT: true})
	l := loadLab(t, name)
	expect(t, "advertised address", l.Status()[1].Address, "203.0.113.2")
	public := between(l, 1, 2, 9000)
	expect(t, "source address", public.send(t, replyTimeout), "203.0.113.1")
	expect(t, "TCP", transfer(t, l, replyTimeout), true)
	private := public
	private.dst = l.Nodes[1].addr()
	private.expect(t, "private address", false)

	// Failure detection depends on ICMP errors, so NAT must translate their payload too.
	must(t, inNamespace(public.from, func() error {
		c, err := net.DialUDP("udp4", nil, &net.UDPAddr{IP: public.dst.AsSlice(), Port: 9001})
		if err != nil {
			return err
		}
		defer c.Close()
		c.SetDeadline(time.Now().Add(replyTimeout))
		c.Write([]byte{0})
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNREFUSED) {
			t.Errorf("closed port: got %v, want ECONNREFUSED", err)
		}
		return nil
	}))

	runLab(t, name, "partition n1 n2")
	public.expect(t, "partitioned", false)
	between(l, 3, 2, 9000).expect(t, "outside the partition", true)
	runLab(t, name, "heal")
	public.expect(t, "healed", true)
}

func TestRulesLoadForLargestLab(t *testing.T) {
	l := loadLab(t, startLab(t, 1))
	l.NAT = true
	l.Nodes = nil
	for i := range maxNodes {
		n := newNode(i + 1)
		n.Env.BlackHole.Above = 1400
		l.Nodes = append(l.Nodes, n)
	}
	must(t, l.setRules())
}
