//go:build kernel

package relay

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/network"
	"github.com/skein-dev/skein/runtime/overlay"
)

const (
	isolatedEnv = "SKEIN_TEST_ISOLATED"
	// replyTimeout bounds the wait for an expected result. Only a failing test reaches it.
	replyTimeout = 30 * time.Second
)

var (
	hostAddr  = netip.MustParseAddr("192.0.2.1")
	blockAddr = netip.MustParseAddr("10.64.0.0")
	heldAddr  = netip.MustParseAddrPort("169.254.53.81:7481")
	webAddr   = netip.MustParseAddrPort("10.64.0.1:80")
	proxyAddr = netip.MustParseAddr("10.64.0.2")
)

// TestMain runs the tests in a network namespace of their own, which the relays inherit.
func TestMain(m *testing.M) {
	switch {
	case len(os.Args) > 1 && os.Args[1] == Command:
		os.Exit(Main(os.Args[2:]))
	case os.Getenv(isolatedEnv) != "":
		os.Exit(m.Run())
	}

	cmd := exec.Command("/proc/self/exe", os.Args[1:]...)
	cmd.Env = append(os.Environ(), isolatedEnv+"=1")
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	if err := cmd.Run(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// A host is the tests' namespace as a node with two Pods. The Pod web answers on webAddr. Tests that use it
// cannot run in parallel.
type host struct {
	*testing.T
	self, web, proxy, outside netns.NsHandle

	dir    string
	table  *loadbalancer.Table
	config loadbalancer.Config
}

func newHost(t *testing.T) *host {
	h := &host{T: t, dir: t.TempDir(), self: check(netns.Get())(t)}
	t.Cleanup(func() { _ = h.self.Close() })
	h.run(h.self, "ip link set lo up")

	h.outside = h.attach("eth0", "ip addr add 192.0.2.1/24 dev eth0; ip addr add 2001:db8:1::1/64 dev eth0 nodad; "+
		"ip addr add 2001:db8:1::2/64 dev eth0 nodad; ip route add default via 192.0.2.9; ip route add default via 2001:db8:1::9")
	h.run(h.outside, "ip addr add 192.0.2.9/24 dev eth0; ip addr add 2001:db8:1::9/64 dev eth0 nodad; ip addr add 2001:db8:2::9/64 dev lo nodad")
	h.web = h.attachPod("sk-p1", webAddr.Addr())
	h.proxy = h.attachPod("sk-p2", proxyAddr)
	h.serve()

	pods, services := netip.MustParsePrefix("10.64.0.0/12"), netip.MustParsePrefix("10.96.0.0/16")
	resolver := netip.MustParseAddr("169.254.53.53")
	fabric := check(overlay.Open(slog.New(slog.DiscardHandler)))(t)
	h.must(fabric.Set(t.Context(), overlay.Config{
		Pods: pods, Services: services, Network: 1, Port: 4789, Resolver: resolver, Local: []netip.Addr{heldAddr.Addr()},
		Self: overlay.Peer{Name: "n1", Addr: hostAddr, Blocks: []netip.Prefix{netip.PrefixFrom(blockAddr, 24)}},
	}))

	h.table = check(loadbalancer.Open())(t)
	h.config = loadbalancer.Config{
		Pods: pods, Services: services, Resolver: resolver, ResolverPort: 7353, Tunnel: 4789, TunnelID: 1, Nodes: []netip.Addr{hostAddr},
		LocalPods: []loadbalancer.Pod{{Addr: webAddr.Addr(), Link: "sk-p1"}, {Addr: proxyAddr, Link: "sk-p2"}},
		Frontends: map[loadbalancer.Frontend]loadbalancer.Service{}, Relay: loadbalancer.Relay{User: network.RelayUser(), Held: heldAddr},
	}
	t.Cleanup(func() {
		h.must(h.supervisor("/proc/self/exe").Stop())
		h.must(h.table.Remove())
		h.must(h.table.Close())
		h.must(fabric.Remove())
		h.must(fabric.Close())
	})
	return h
}

func check[T any](value T, err error) func(*testing.T) T {
	return func(t *testing.T) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return value
	}
}

func (h *host) must(err error) {
	h.Helper()
	if err != nil {
		h.Fatal(err)
	}
}

// in calls f on a thread in a namespace.
func in(ns netns.NsHandle, f func() error) error {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread exits with the goroutine
		err := netns.Set(ns)
		if err == nil {
			err = f()
		}
		result <- err
	}()
	return <-result
}

func (h *host) run(ns netns.NsHandle, script string) {
	h.Helper()
	h.must(in(ns, func() error {
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", script, err, out)
		}
		return nil
	}))
}

// attach returns a new namespace at the other end of a link, and runs a script on the host.
func (h *host) attach(link, script string) (ns netns.NsHandle) {
	h.must(in(h.self, func() (err error) {
		ns, err = netns.New()
		return err
	}))
	veth := netlink.NewVeth(netlink.LinkAttrs{Name: link})
	veth.PeerName = "eth0"
	veth.PeerNamespace = netlink.NsFd(ns)
	h.must(netlink.LinkAdd(veth))
	h.Cleanup(func() {
		h.must(netlink.LinkDel(veth))
		h.must(ns.Close())
	})

	h.run(ns, "ip link set lo up; ip link set eth0 up")
	h.run(h.self, "ip link set "+link+" up; "+script)
	return ns
}

func (h *host) attachPod(link string, addr netip.Addr) netns.NsHandle {
	ns := h.attach(link, fmt.Sprintf("ip addr add 169.254.1.1/32 dev %[1]s; ip route add %[2]s dev %[1]s", link, addr))
	h.run(ns, fmt.Sprintf("ip addr add %s/32 dev eth0; ip route add 169.254.1.1 dev eth0; ip route add default via 169.254.1.1", addr))
	return ns
}

// serve answers each connection and datagram to webAddr with the client's address. A connection then echoes.
func (h *host) serve() {
	var listener net.Listener
	var socket *net.UDPConn
	h.must(in(h.web, func() (err error) {
		if listener, err = net.Listen("tcp4", webAddr.String()); err == nil {
			socket, err = net.ListenUDP("udp4", net.UDPAddrFromAddrPort(webAddr))
		}
		return err
	}))
	h.Cleanup(func() {
		h.must(listener.Close())
		h.must(socket.Close())
	})

	go func() {
		for conn, err := listener.Accept(); err == nil; conn, err = listener.Accept() {
			go func(conn net.Conn) {
				defer conn.Close()
				fmt.Fprintln(conn, addrOf(conn.RemoteAddr()))
				_, _ = io.Copy(conn, conn)
			}(conn)
		}
	}()
	go func() {
		for {
			_, client, err := socket.ReadFromUDPAddrPort(make([]byte, 8))
			if err != nil {
				return
			}
			_, _ = socket.WriteToUDPAddrPort([]byte(client.Addr().String()+"\n"), client)
		}
	}()
}

// publish adds TCP and UDP frontends that lead to webAddr, and writes the table. addr is invalid for all of
// the host's addresses.
func (h *host) publish(addr netip.Addr, port uint16, relayed bool) {
	h.Helper()
	for _, protocol := range []loadbalancer.Protocol{loadbalancer.TCP, loadbalancer.UDP} {
		f := loadbalancer.Frontend{Addr: addr, Protocol: protocol, Port: port}
		h.config.Frontends[f] = loadbalancer.Service{Endpoints: []netip.AddrPort{webAddr}, PreserveSource: true, Relayed: relayed}
	}
	h.writeTable()
}

func (h *host) writeTable() {
	h.Helper()
	h.must(h.table.Set(h.Context(), h.config))
}

func (h *host) supervisor(program string) *Supervisor {
	return NewSupervisor(Options{Dir: h.dir, Program: program, Logger: slog.New(slog.DiscardHandler)})
}

// start runs a Supervisor until stop is called or the test ends.
func (h *host) start(program string, cfg Config) (_ *Supervisor, stop func()) {
	h.Helper()
	s := h.supervisor(program)
	s.Set(cfg)
	h.must(s.Sync())

	ctx, cancel := context.WithCancel(h.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = s.Run(ctx) // always nil
	}()
	stop = func() {
		cancel()
		<-done
	}
	h.Cleanup(stop)
	return s, stop
}

// configOf returns a Config with TCP and UDP ports. The arguments are pairs of an address and its target.
func configOf(pairs ...string) Config {
	cfg := Config{Host: hostAddr, Local: blockAddr}
	for i := 0; i < len(pairs); i += 2 {
		for _, udp := range []bool{false, true} {
			cfg.Ports = append(cfg.Ports, Port{Socket: Socket{netip.MustParseAddrPort(pairs[i]), udp}, Target: netip.MustParseAddrPort(pairs[i+1])})
		}
	}
	return cfg
}

// dial connects from a namespace. source may be empty.
func dial(ns netns.NsHandle, protocol, source, addr string) (conn net.Conn, _ error) {
	dialer := net.Dialer{Timeout: replyTimeout, LocalAddr: &net.TCPAddr{IP: net.ParseIP(source)}}
	if protocol == "udp" {
		dialer.LocalAddr = &net.UDPAddr{IP: net.ParseIP(source)}
	}
	err := in(ns, func() (err error) {
		conn, err = dialer.Dial(protocol, addr)
		return err
	})
	return conn, err
}

// exchange sends a line, and returns the next one that it receives.
func exchange(conn net.Conn, timeout time.Duration) (string, error) {
	if err := conn.SetDeadline(time.Now().Add(timeout)); err != nil {
		return "", err
	}
	if _, err := fmt.Fprintln(conn, "ping"); err != nil {
		return "", err
	}
	line, err := bufio.NewReader(conn).ReadString('\n')
	return strings.TrimSpace(line), err
}

// seenAs returns the address from which a client's request reaches the Pod.
func seenAs(ns netns.NsHandle, protocol, source, addr string, timeout time.Duration) (string, error) {
	conn, err := dial(ns, protocol, source, addr)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	return exchange(conn, timeout)
}

func (h *host) expectSeenAs(ns netns.NsHandle, source, addr, want string) {
	h.Helper()
	for _, protocol := range []string{"tcp", "udp"} {
		if got, err := seenAs(ns, protocol, source, addr, replyTimeout); got != want {
			h.Errorf("%s to %s comes from %q (error %v), want %s", protocol, addr, got, err, want)
		}
	}
}

func (h *host) expectClosed(ns netns.NsHandle, addr string) {
	h.Helper()
	for _, protocol := range []string{"tcp", "udp"} {
		if got, err := seenAs(ns, protocol, "", addr, 300*time.Millisecond); err == nil {
			h.Errorf("%s to %s arrives from %s", protocol, addr, got)
		}
	}
}

func (h *host) await(what string, done func() bool) {
	h.Helper()
	for end := time.Now().Add(replyTimeout); !done(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			h.Fatalf("timed out waiting for %s", what)
		}
	}
}
