//go:build kernel

package loadbalancer

import (
	"fmt"
	"io"
	"net"
	"net/netip"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

const (
	// replyTimeout bounds the wait for an expected reply. Only a failing test reaches it.
	replyTimeout = 30 * time.Second
	// dropTimeout is how long a test waits before it considers a packet dropped.
	dropTimeout = 300 * time.Millisecond
)

// testNode is a network namespace with a further namespace for each of its Pods.
type testNode struct {
	t    *testing.T
	ns   netns.NsHandle
	pods map[string]netns.NsHandle
}

// newBenchNS creates a network namespace that lasts as long as the benchmark.
func newBenchNS(b *testing.B) int { return int(newNS(b)) }

func newNS(t testing.TB) netns.NsHandle {
	t.Helper()
	created := make(chan netns.NsHandle, 1)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread exits with the goroutine
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			t.Error(err)
			close(created)
			return
		}
		ns, err := netns.Get()
		if err != nil {
			t.Error(err)
			close(created)
			return
		}
		created <- ns
	}()
	ns, ok := <-created
	if !ok {
		t.FailNow()
	}
	t.Cleanup(func() { _ = ns.Close() })
	return ns
}

// inNS runs f on a thread in the namespace ns.
func inNS[T any](t *testing.T, ns netns.NsHandle, f func() (T, error)) (T, error) {
	t.Helper()
	var out T
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked: the thread exits with the goroutine
		if err = netns.Set(ns); err == nil {
			out, err = f()
		}
	}()
	<-done
	return out, err
}

func must(t *testing.T, ns netns.NsHandle, f func() error) {
	t.Helper()
	if _, err := inNS(t, ns, func() (int, error) { return 0, f() }); err != nil {
		t.Fatal(err)
	}
}

func run(t *testing.T, ns netns.NsHandle, line string) string {
	t.Helper()
	out, err := inNS(t, ns, func() (string, error) {
		b, err := exec.Command("sh", "-c", line).CombinedOutput()
		return string(b), err
	})
	if err != nil {
		t.Fatalf("%s: %v\n%s", line, err, out)
	}
	return out
}

func newTestNode(t *testing.T) *testNode {
	m := &testNode{t: t, ns: newNS(t), pods: map[string]netns.NsHandle{}}
	run(t, m.ns, "ip link set lo up; echo 1 > /proc/sys/net/ipv4/ip_forward; ip route add 10.96.0.0/16 dev lo")
	return m
}

// pod creates a namespace with the given address and connects it to the node like a Pod.
func (m *testNode) pod(addr string) netns.NsHandle {
	m.t.Helper()
	ns := newNS(m.t)
	link := linkName(addr)
	must(m.t, m.ns, func() error {
		veth := netlink.NewVeth(netlink.LinkAttrs{Name: link})
		veth.PeerName = "eth0"
		veth.PeerNamespace = netlink.NsFd(ns)
		return netlink.LinkAdd(veth)
	})
	run(m.t, m.ns, "ip link set "+link+" up; ip addr add 169.254.1.1/32 dev "+link+"; ip route add "+addr+" dev "+link)
	run(m.t, ns, "ip link set lo up; ip link set eth0 up; ip addr add "+addr+"/32 dev eth0; ip route add 169.254.1.1 dev eth0; ip route add default via 169.254.1.1")
	m.pods[addr] = ns
	return ns
}

func linkName(addr string) string { return "sk-p" + strings.ReplaceAll(addr[3:], ".", "") }

// serve starts TCP and UDP servers in ns that reply with the client's address and the given server
// name.
func serve(t *testing.T, ns netns.NsHandle, addr, name string) {
	t.Helper()
	ln, err := inNS(t, ns, func() (net.Listener, error) { return net.Listen("tcp4", addr) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() {
				host, _, _ := net.SplitHostPort(c.RemoteAddr().String())
				_, _ = fmt.Fprintf(c, "%s to %s\n", host, name)
				_, _ = io.Copy(c, c)
				_ = c.Close()
			}()
		}
	}()
	pc, err := inNS(t, ns, func() (net.PacketConn, error) { return net.ListenPacket("udp4", addr) })
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = pc.Close() })
	go func() {
		buf := make([]byte, 64)
		for {
			_, from, err := pc.ReadFrom(buf)
			if err != nil {
				return
			}
			host, _, _ := net.SplitHostPort(from.String())
			_, _ = pc.WriteTo([]byte(host+" to "+name+"\n"), from)
		}
	}()
}

// request connects from ns and returns the first reply.
func request(t *testing.T, ns netns.NsHandle, network, addr string) (string, error) {
	t.Helper()
	return requestWithin(t, ns, network, addr, replyTimeout)
}

// requestDropped is like request for a connection that is expected to fail.
func requestDropped(t *testing.T, ns netns.NsHandle, network, addr string) (string, error) {
	t.Helper()
	return requestWithin(t, ns, network, addr, dropTimeout)
}

func requestWithin(t *testing.T, ns netns.NsHandle, network, addr string, timeout time.Duration) (string, error) {
	t.Helper()
	conn, err := inNS(t, ns, func() (net.Conn, error) { return net.DialTimeout(network, addr, timeout) })
	if err != nil {
		return "", err
	}
	defer conn.Close()
	if network == "tcp" {
		timeout = replyTimeout // the handshake got through, so a slow server must not look like a drop
	}
	_ = conn.SetDeadline(time.Now().Add(timeout))
	if network == "udp" {
		if _, err := conn.Write([]byte("?")); err != nil {
			return "", err
		}
	}
	buf := make([]byte, 64)
	n, err := conn.Read(buf)
	return strings.TrimSpace(string(buf[:n])), err
}

func wantReply(t *testing.T, ns netns.NsHandle, network, addr, want string) {
	t.Helper()
	if got, err := request(t, ns, network, addr); err != nil || got != want {
		t.Errorf("%s %s: got %q, %v; want %q", network, addr, got, err, want)
	}
}

func (m *testNode) table() *Table {
	m.t.Helper()
	table, err := OpenAt(int(m.ns))
	if err != nil {
		m.t.Fatal(err)
	}
	m.t.Cleanup(func() { _ = table.Close() })
	return table
}

func ports(list ...string) []netip.AddrPort {
	var out []netip.AddrPort
	for _, text := range list {
		out = append(out, netip.MustParseAddrPort(text))
	}
	return out
}

func vip(text string, p Protocol) Frontend {
	addrPort := netip.MustParseAddrPort(text)
	return Frontend{Addr: addrPort.Addr(), Protocol: p, Port: addrPort.Port()}
}

func (m *testNode) config(fronts map[Frontend]Service) Config {
	cfg := Config{
		Pods: netip.MustParsePrefix("10.64.0.0/12"), Services: netip.MustParsePrefix("10.96.0.0/16"),
		Resolver: netip.MustParseAddr("169.254.53.53"), ResolverPort: 7353, Tunnel: 4789, TunnelID: 0x123457, Frontends: fronts,
	}
	for addr := range m.pods {
		cfg.LocalPods = append(cfg.LocalPods, Pod{netip.MustParseAddr(addr), linkName(addr)})
	}
	return cfg
}

func (m *testNode) set(table *Table, cfg Config) {
	m.t.Helper()
	if err := table.Set(m.t.Context(), cfg); err != nil {
		m.t.Fatal(err)
	}
	problems, err := table.Check(m.t.Context())
	if err != nil || len(problems) > 0 {
		m.t.Errorf("Check() after Set = %v, %v, want no problems", problems, err)
	}
}
