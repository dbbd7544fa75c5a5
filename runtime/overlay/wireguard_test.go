//go:build kernel

package overlay

import (
	"bytes"
	"crypto/ecdh"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// sniffer captures all frames on a switch.
type sniffer struct {
	tb testing.TB
	fd int
}

func (m *testNS) sniff() *sniffer {
	m.tb.Helper()
	s := &sniffer{tb: m.tb}
	must(m.tb, inNamespace(m.ns, func() (err error) {
		s.fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, int(htons(unix.ETH_P_ALL)))
		return err
	}))
	m.tb.Cleanup(func() { _ = unix.Close(s.fd) })
	return s
}

func htons(n uint16) uint16 { return n<<8 | n>>8 }

// count returns the number of frames since the last call, and how many of them contained word.
func (s *sniffer) count(word string) (frames, matches int) {
	b := make([]byte, 1<<16)
	for {
		n, _, err := unix.Recvfrom(s.fd, b, 0)
		if err != nil {
			return frames, matches
		}
		frames++
		if bytes.Contains(b[:n], []byte(word)) {
			matches++
		}
	}
}

// send sends word to an echo server and waits for the reply.
func (m *testNS) send(addr string, port int, word string) error {
	return m.sendWithin(replyTimeout, addr, port, word)
}

// sendWithRetry repeats a message until it is echoed, because packets may be lost during a key
// exchange.
func (m *testNS) sendWithRetry(addr string, port int) (err error) {
	for range replyTimeout / (200 * time.Millisecond) {
		if err = m.sendWithin(200*time.Millisecond, addr, port, "hello"); err == nil {
			break
		}
	}
	return err
}

func (m *testNS) sendWithin(limit time.Duration, addr string, port int, word string) error {
	c, err := m.dial("udp4", fmt.Sprintf("%s:%d", addr, port), limit)
	if err != nil {
		return err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(limit))
	if _, err := c.Write([]byte(word)); err != nil {
		return err
	}
	got := make([]byte, len(word))
	_, err = c.Read(got)
	return err
}

// encryptedConfigs returns a configuration with a new key for each node. The nodes whose indexes
// are in without do not encrypt.
func encryptedConfigs(tb testing.TB, nodes []*testNS, peers []Peer, without ...int) []Config {
	tb.Helper()
	configs := make([]Config, len(nodes))
	for i := range nodes {
		private, err := ecdh.X25519().GenerateKey(rand.Reader)
		must(tb, err)
		configs[i] = Config{Encrypt: true, PrivateKey: key(private.Bytes()), Pods: pods, Services: services}
		peers[i].Key = key(private.PublicKey().Bytes())
	}
	for _, i := range without {
		configs[i].Encrypt = false
		configs[i].PrivateKey = key{}
		peers[i].Key = key{}
	}
	for i := range nodes {
		configs[i].Self = peers[i]
		configs[i].Peers = append(append([]Peer{}, peers[:i]...), peers[i+1:]...)
	}
	return configs
}

func TestPodTrafficIsEncrypted(t *testing.T) {
	t.Parallel()
	a, b := host(t), host(t)
	sw := bridge(t, map[*testNS]string{a: "192.168.0.1/24", b: "192.168.0.2/24"})
	nodes := []*testNS{a, b}
	peers := []Peer{peer(1, "192.168.0.1"), peer(2, "192.168.0.2")}
	set(t, Config{}, nodes, peers)
	pa := a.pod("10.64.1.5", 1420)
	pb := b.pod("10.64.2.5", 1420)
	port := pb.echo()
	capture := sw.sniff()
	const word = "the plans of the castle"
	must(t, pa.send("10.64.2.5", port, word))
	if _, matches := capture.count(word); matches == 0 {
		t.Fatal("the sniffer did not capture unencrypted traffic")
	}
	for i, c := range encryptedConfigs(t, nodes, peers) {
		must(t, nodes[i].f.Set(t.Context(), c))
	}
	checkInSync(t, nodes...)
	if diff := cmp.Diff(pathInfo{"wireguard", "192.168.0.2 dev sk-wg"}, path(a, "m2")); diff != "" {
		t.Errorf("path (-want +got):\n%s", diff)
	}
	if got := a.f.MTU(); got != 1420 {
		t.Errorf("MTU is %d, want 1420", got)
	}
	capture.count(word)
	must(t, pa.sendWithRetry("10.64.2.5", port))
	must(t, pa.send("10.64.2.5", port, word))
	if frames, matches := capture.count(word); frames == 0 || matches > 0 {
		t.Errorf("captured %d frames, of which %d contain the plaintext; want some frames and no plaintext", frames, matches)
	}
	checkBothWays(t, pa, "10.64.1.5", pb, "10.64.2.5", 1420)
	if err := a.reach("10.64.2.5", port, 1420); err != nil {
		t.Errorf("node to remote Pod: %v", err)
	}
	tunnel, err := a.h.LinkByName(VXLANLink)
	must(t, err)
	if got := tunnel.(*netlink.Vxlan).SrcAddr.String(); got != "10.64.1.0" {
		t.Errorf("the VXLAN tunnel starts at %s, want the node's address on the encrypted link", got)
	}
}

func names(links []netlink.Link) (out []string) {
	for _, l := range links {
		out = append(out, l.Attrs().Name)
	}
	return out
}

func TestNoTrafficToUnencryptedPeer(t *testing.T) {
	t.Parallel()
	a, b := host(t), host(t)
	sw := bridge(t, map[*testNS]string{a: "192.168.0.1/24", b: "192.168.0.2/24"})
	nodes := []*testNS{a, b}
	peers := []Peer{peer(1, "192.168.0.1"), peer(2, "192.168.0.2")}
	pa := a.pod("10.64.1.5", 1420)
	pb := b.pod("10.64.2.5", 1420)
	for i, c := range encryptedConfigs(t, nodes, peers, 1) {
		if err := nodes[i].f.Set(t.Context(), c); err == nil || !strings.Contains(err.Error(), "--encrypt-pods") {
			t.Errorf("node %d: Set() = %v, want an error about the mismatched peer", i+1, err)
		}
	}
	capture := sw.sniff()
	ports := map[string]int{"10.64.1.5": pa.echo(), "10.64.2.5": pb.echo()}
	for from, to := range map[*testNS]string{pa: "10.64.2.5", pb: "10.64.1.5"} {
		if err := from.sendWithin(dropTimeout, to, ports[to], "in the clear"); err == nil {
			t.Errorf("a Pod reached %s although only one node encrypts", to)
		}
	}
	if _, matches := capture.count("in the clear"); matches > 0 {
		t.Errorf("%d frames contain the plaintext", matches)
	}
}

func TestEncryptedTunnelIsRepaired(t *testing.T) {
	t.Parallel()
	a, b, c := host(t), host(t), host(t)
	bridge(t, map[*testNS]string{a: "192.168.0.1/24", b: "192.168.0.2/24", c: "192.168.0.3/24"})
	nodes := []*testNS{a, b, c}
	peers := []Peer{peer(1, "192.168.0.1"), peer(2, "192.168.0.2"), peer(3, "192.168.0.3")}
	configs := encryptedConfigs(t, nodes, peers)
	setAll := func() {
		t.Helper()
		for i, m := range nodes {
			must(t, m.f.Set(t.Context(), configs[i]))
		}
		checkInSync(t, nodes...)
	}
	setAll()
	pa := a.pod("10.64.1.5", 1420)
	pb := b.pod("10.64.2.5", 1420)
	pc := c.pod("10.64.3.5", 1420)
	checkMesh := func(when string) {
		t.Helper()
		for _, pair := range []struct {
			from *testNS
			to   string
			port int
		}{{pa, "10.64.2.5", pb.echo()}, {pb, "10.64.3.5", pc.echo()}, {pc, "10.64.1.5", pa.echo()}} {
			if err := errors.Join(pair.from.sendWithRetry(pair.to, pair.port), pair.from.reach(pair.to, pair.port, 1420)); err != nil {
				t.Errorf("%s: a Pod cannot reach %s: %v", when, pair.to, err)
			}
		}
	}
	checkMesh("initial")

	conn, err := pa.dial("tcp4", fmt.Sprintf("10.64.2.5:%d", pb.echo()), replyTimeout)
	must(t, err)
	defer conn.Close()
	must(t, roundTrip(conn, 1000))
	setAll()
	must(t, roundTrip(conn, 1000)) // a repeated Set does not disturb the connection

	link, err := b.h.LinkByName(WireGuardLink)
	must(t, err)
	must(t, b.h.LinkDel(link))
	found, err := b.f.Check(t.Context())
	if err != nil || !strings.Contains(strings.Join(found, "\n"), "link sk-wg is missing") {
		t.Errorf("Check() after deleting the link = %q, %v, want it to report the missing link", found, err)
	}
	must(t, b.f.Set(t.Context(), configs[1]))
	checkInSync(t, nodes...)
	checkMesh("after deleting the link")

	fresh := encryptedConfigs(t, nodes, peers)[1] // m2 has lost its key and generated a new one
	configs[1].PrivateKey = fresh.PrivateKey
	configs[1].Self.Key = fresh.Self.Key
	configs[0].Peers[0].Key = fresh.Self.Key
	configs[2].Peers[1].Key = fresh.Self.Key
	setAll()
	checkMesh("after a key change")

	configs[0].Peers = configs[0].Peers[:1]
	must(t, a.f.Set(t.Context(), configs[0]))
	checkInSync(t, a)
	if err := pa.sendWithin(dropTimeout, "10.64.3.5", pc.echo(), "hello"); err == nil {
		t.Error("a removed node is still reachable")
	}
	if got := len(a.wgState().peers); got != 1 {
		t.Errorf("got %d WireGuard peers, want 1", got)
	}

	must(t, a.f.Remove())
	if links, _ := a.h.LinkList(); strings.Contains(fmt.Sprint(names(links)), WireGuardLink) {
		t.Errorf("the tunnel still exists: %v", names(links))
	}
}

// wgState returns the current state of the tunnel.
func (m *testNS) wgState() *wgDevice {
	m.tb.Helper()
	w, err := m.f.readWireGuard(m.link(WireGuardLink))
	must(m.tb, err)
	return w
}

func TestTunnelSurvivesAgentRestart(t *testing.T) {
	t.Parallel()
	a, b := host(t), host(t)
	bridge(t, map[*testNS]string{a: "192.168.0.1/24", b: "192.168.0.2/24"})
	nodes := []*testNS{a, b}
	peers := []Peer{peer(1, "192.168.0.1"), peer(2, "192.168.0.2")}
	configs := encryptedConfigs(t, nodes, peers)
	for i, m := range nodes {
		must(t, m.f.Set(t.Context(), configs[i]))
	}
	pa := a.pod("10.64.1.5", 1420)
	pb := b.pod("10.64.2.5", 1420)
	port := pb.echo()
	must(t, pa.sendWithRetry("10.64.2.5", port))
	must(t, a.f.Close())
	if _, err := a.h.LinkByName(WireGuardLink); err != nil { // an in-process tunnel stops with its agent
		if err := pa.sendWithin(dropTimeout, "10.64.2.5", port, "hello"); err == nil {
			t.Error("a Pod reached a remote Pod without a tunnel")
		}
	}
	var err error
	a.f, err = OpenAt(a.ns, a.f.log)
	must(t, err)
	must(t, a.f.Set(t.Context(), configs[0]))
	checkInSync(t, a)
	if err := pa.sendWithRetry("10.64.2.5", port); err != nil {
		t.Errorf("after the restart: %v", err)
	}
}

func BenchmarkEncryptedStream(b *testing.B) {
	for _, mode := range []string{"host", "wireguard"} {
		b.Run(mode, func(b *testing.B) {
			nodeA, nodeB := host(b), host(b)
			bridge(b, map[*testNS]string{nodeA: "192.168.0.1/24", nodeB: "192.168.0.2/24"})
			nodes := []*testNS{nodeA, nodeB}
			peers := []Peer{peer(1, "192.168.0.1"), peer(2, "192.168.0.2")}
			for i, c := range encryptedConfigs(b, nodes, peers) {
				must(b, nodes[i].f.Set(b.Context(), c))
			}
			from := nodeA
			to := nodeB
			dst := "192.168.0.2"
			if mode == "wireguard" {
				from = nodeA.pod("10.64.1.5", 1420)
				to = nodeB.pod("10.64.2.5", 1420)
				dst = "10.64.2.5"
			}
			l := to.listen()
			got := make(chan int64)
			go func() {
				c, err := l.Accept()
				if err != nil {
					return
				}
				buffer := make([]byte, 1<<20)
				var total int64
				for {
					n, err := c.Read(buffer)
					total += int64(n)
					if err != nil {
						got <- total
						return
					}
				}
			}()
			c, err := from.dial("tcp4", fmt.Sprintf("%s:%d", dst, l.Addr().(*net.TCPAddr).Port), replyTimeout)
			must(b, err)
			block := make([]byte, 1<<20)
			b.SetBytes(int64(len(block)))
			for b.Loop() {
				_, err := c.Write(block)
				must(b, err)
			}
			must(b, c.(*net.TCPConn).CloseWrite())
			<-got
		})
	}
}
