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

// A spy hears all that machines say to each other on a switch.
type spy struct {
	tb testing.TB
	fd int
}

func (m *machine) spy() *spy {
	m.tb.Helper()
	s := &spy{tb: m.tb}
	ok(m.tb, inside(m.ns, func() (err error) {
		s.fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, int(htons(unix.ETH_P_ALL)))
		return err
	}))
	m.tb.Cleanup(func() { _ = unix.Close(s.fd) })
	return s
}

func htons(n uint16) uint16 { return n<<8 | n>>8 }

// heard tells how many frames came since it was last asked, and how many had the word.
func (s *spy) heard(word string) (frames, with int) {
	b := make([]byte, 1<<16)
	for {
		n, _, err := unix.Recvfrom(s.fd, b, 0)
		if err != nil {
			return frames, with
		}
		frames++
		if bytes.Contains(b[:n], []byte(word)) {
			with++
		}
	}
}

// say sends a word to an echo, and waits for it to come back.
func (m *machine) say(addr string, port int, word string) error {
	return m.sayWithin(replyTimeout, addr, port, word)
}

// insist says it until it is answered: what is sent while two ends agree on new keys
// may be lost.
func (m *machine) insist(addr string, port int) (err error) {
	for range replyTimeout / (200 * time.Millisecond) {
		if err = m.sayWithin(200*time.Millisecond, addr, port, "hello"); err == nil {
			break
		}
	}
	return err
}

func (m *machine) sayWithin(limit time.Duration, addr string, port int, word string) error {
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

// sealed is a set of machines that encrypt. Each has a key of its own.
func sealed(tb testing.TB, machines []*machine, peers []Peer, without ...int) []Config {
	tb.Helper()
	configs := make([]Config, len(machines))
	for i := range machines {
		private, err := ecdh.X25519().GenerateKey(rand.Reader)
		ok(tb, err)
		configs[i] = Config{Encrypt: true, PrivateKey: key(private.Bytes()), Pods: pods, Services: services}
		peers[i].Key = key(private.PublicKey().Bytes())
	}
	for _, i := range without {
		configs[i].Encrypt, configs[i].PrivateKey, peers[i].Key = false, key{}, key{}
	}
	for i := range machines {
		configs[i].Self = peers[i]
		configs[i].Peers = append(append([]Peer{}, peers[:i]...), peers[i+1:]...)
	}
	return configs
}

func TestEncryptedPacketsOfPodsAreReadByNobodyElse(t *testing.T) {
	t.Parallel()
	a, b := host(t), host(t)
	sw := bridge(t, map[*machine]string{a: "192.168.0.1/24", b: "192.168.0.2/24"})
	machines, peers := []*machine{a, b}, []Peer{peer(1, "192.168.0.1"), peer(2, "192.168.0.2")}
	set(t, Config{}, machines, peers)
	pa, pb := a.pod("10.64.1.5", 1420), b.pod("10.64.2.5", 1420)
	port, ear := pb.echo(), sw.spy()
	const word = "the plans of the castle"
	ok(t, pa.say("10.64.2.5", port, word))
	if _, with := ear.heard(word); with == 0 {
		t.Fatal("in the clear, nothing is heard on the wire: the spy is deaf")
	}
	for i, c := range sealed(t, machines, peers) {
		ok(t, machines[i].f.Set(t.Context(), c))
	}
	sound(t, machines...)
	if diff := cmp.Diff(way2{"wireguard", "192.168.0.2 dev sk-wg"}, path(a, "m2")); diff != "" {
		t.Errorf("path (-want +got):\n%s", diff)
	}
	if got := a.f.MTU(); got != 1420 {
		t.Errorf("MTU is %d, want 1420", got)
	}
	ear.heard(word)
	ok(t, pa.insist("10.64.2.5", port))
	ok(t, pa.say("10.64.2.5", port, word))
	if frames, with := ear.heard(word); frames == 0 || with > 0 {
		t.Errorf("of %d frames on the wire, %d have what one Pod told the other", frames, with)
	}
	both(t, pa, "10.64.1.5", pb, "10.64.2.5", 1420)
	if err := a.reach("10.64.2.5", port, 1420); err != nil {
		t.Errorf("machine to a Pod of another: %v", err)
	}
	if links, _ := a.h.LinkList(); strings.Contains(fmt.Sprint(names(links)), VXLANLink) {
		t.Errorf("there is a tunnel that does not encrypt: %v", names(links))
	}
}

func names(links []netlink.Link) (out []string) {
	for _, l := range links {
		out = append(out, l.Attrs().Name)
	}
	return out
}

func TestWhoDoesNotEncryptIsSentNothing(t *testing.T) {
	t.Parallel()
	a, b := host(t), host(t)
	sw := bridge(t, map[*machine]string{a: "192.168.0.1/24", b: "192.168.0.2/24"})
	machines, peers := []*machine{a, b}, []Peer{peer(1, "192.168.0.1"), peer(2, "192.168.0.2")}
	pa, pb := a.pod("10.64.1.5", 1420), b.pod("10.64.2.5", 1420)
	for i, c := range sealed(t, machines, peers, 1) {
		if err := machines[i].f.Set(t.Context(), c); err == nil || !strings.Contains(err.Error(), "--encrypt-pods") {
			t.Errorf("machine %d says nothing of a peer with which it cannot speak: %v", i+1, err)
		}
	}
	ear, ports := sw.spy(), map[string]int{"10.64.1.5": pa.echo(), "10.64.2.5": pb.echo()}
	for from, to := range map[*machine]string{pa: "10.64.2.5", pb: "10.64.1.5"} {
		if err := from.sayWithin(dropTimeout, to, ports[to], "in the clear"); err == nil {
			t.Errorf("a Pod reaches %s, of which one machine encrypts and the other does not", to)
		}
	}
	if _, with := ear.heard("in the clear"); with > 0 {
		t.Errorf("%d frames with a Pod's words are on the wire", with)
	}
}

func TestTheEncryptedTunnelIsMended(t *testing.T) {
	t.Parallel()
	a, b, c := host(t), host(t), host(t)
	bridge(t, map[*machine]string{a: "192.168.0.1/24", b: "192.168.0.2/24", c: "192.168.0.3/24"})
	machines := []*machine{a, b, c}
	peers := []Peer{peer(1, "192.168.0.1"), peer(2, "192.168.0.2"), peer(3, "192.168.0.3")}
	configs := sealed(t, machines, peers)
	all := func() {
		t.Helper()
		for i, m := range machines {
			ok(t, m.f.Set(t.Context(), configs[i]))
		}
		sound(t, machines...)
	}
	all()
	pa, pb, pc := a.pod("10.64.1.5", 1420), b.pod("10.64.2.5", 1420), c.pod("10.64.3.5", 1420)
	meet := func(when string) {
		t.Helper()
		for _, one := range []struct {
			from *machine
			to   string
			port int
		}{{pa, "10.64.2.5", pb.echo()}, {pb, "10.64.3.5", pc.echo()}, {pc, "10.64.1.5", pa.echo()}} {
			if err := errors.Join(one.from.insist(one.to, one.port), one.from.reach(one.to, one.port, 1420)); err != nil {
				t.Errorf("%s: a Pod does not reach %s: %v", when, one.to, err)
			}
		}
	}
	meet("at first")

	conn, err := pa.dial("tcp4", fmt.Sprintf("10.64.2.5:%d", pb.echo()), replyTimeout)
	ok(t, err)
	defer conn.Close()
	ok(t, pass(conn, 1000))
	all()
	ok(t, pass(conn, 1000)) // what is right is left alone

	link, err := b.h.LinkByName(WireGuardLink)
	ok(t, err)
	ok(t, b.h.LinkDel(link))
	found, err := b.f.Check(t.Context())
	if err != nil || !strings.Contains(strings.Join(found, "\n"), "link sk-wg is missing") {
		t.Errorf("a link that somebody deleted: %q, %v", found, err)
	}
	ok(t, b.f.Set(t.Context(), configs[1]))
	sound(t, machines...)
	meet("after its link was deleted")

	fresh := sealed(t, machines, peers)[1] // m2 has lost its key, and made another
	configs[1].PrivateKey, configs[1].Self.Key = fresh.PrivateKey, fresh.Self.Key
	configs[0].Peers[0].Key, configs[2].Peers[1].Key = fresh.Self.Key, fresh.Self.Key
	all()
	meet("with another key")

	configs[0].Peers = configs[0].Peers[:1]
	ok(t, a.f.Set(t.Context(), configs[0]))
	sound(t, a)
	if err := pa.sayWithin(dropTimeout, "10.64.3.5", pc.echo(), "who is there"); err == nil {
		t.Error("a machine that is none of the cluster's any more is reached")
	}
	if got := len(a.wire().peers); got != 1 {
		t.Errorf("%d machines have a key there, want 1", got)
	}

	ok(t, a.f.Remove())
	if links, _ := a.h.LinkList(); strings.Contains(fmt.Sprint(names(links)), WireGuardLink) {
		t.Errorf("the tunnel is left: %v", names(links))
	}
}

// wire is the tunnel as it is.
func (m *machine) wire() *wire {
	m.tb.Helper()
	w, err := m.f.wireOf(m.link(WireGuardLink))
	ok(m.tb, err)
	return w
}

func TestAnotherAgentTakesTheTunnelOver(t *testing.T) {
	t.Parallel()
	a, b := host(t), host(t)
	bridge(t, map[*machine]string{a: "192.168.0.1/24", b: "192.168.0.2/24"})
	machines, peers := []*machine{a, b}, []Peer{peer(1, "192.168.0.1"), peer(2, "192.168.0.2")}
	configs := sealed(t, machines, peers)
	for i, m := range machines {
		ok(t, m.f.Set(t.Context(), configs[i]))
	}
	pa, pb := a.pod("10.64.1.5", 1420), b.pod("10.64.2.5", 1420)
	port := pb.echo()
	ok(t, pa.insist("10.64.2.5", port))
	ok(t, a.f.Close())
	if _, err := a.h.LinkByName(WireGuardLink); err != nil { // it was served by the agent that is gone
		if err := pa.sayWithin(dropTimeout, "10.64.2.5", port, "hello"); err == nil {
			t.Error("without an end of the tunnel a Pod reaches another")
		}
	}
	var err error
	a.f, err = OpenAt(a.ns, a.f.log)
	ok(t, err)
	ok(t, a.f.Set(t.Context(), configs[0]))
	sound(t, a)
	if err := pa.insist("10.64.2.5", port); err != nil {
		t.Errorf("after an agent has taken over: %v", err)
	}
}

func BenchmarkEncryptedStream(b *testing.B) {
	for _, way := range []string{"host", "wireguard"} {
		b.Run(way, func(b *testing.B) {
			one, two := host(b), host(b)
			bridge(b, map[*machine]string{one: "192.168.0.1/24", two: "192.168.0.2/24"})
			machines, peers := []*machine{one, two}, []Peer{peer(1, "192.168.0.1"), peer(2, "192.168.0.2")}
			for i, c := range sealed(b, machines, peers) {
				ok(b, machines[i].f.Set(b.Context(), c))
			}
			from, to, at := one, two, "192.168.0.2"
			if way == "wireguard" {
				from, to, at = one.pod("10.64.1.5", 1420), two.pod("10.64.2.5", 1420), "10.64.2.5"
			}
			l := to.listen()
			got := make(chan int64)
			go func() {
				c, err := l.Accept()
				if err != nil {
					return
				}
				buffer, all := make([]byte, 1<<20), int64(0)
				for {
					n, err := c.Read(buffer)
					if all += int64(n); err != nil {
						got <- all
						return
					}
				}
			}()
			c, err := from.dial("tcp4", fmt.Sprintf("%s:%d", at, l.Addr().(*net.TCPAddr).Port), replyTimeout)
			ok(b, err)
			block := make([]byte, 1<<20)
			b.SetBytes(int64(len(block)))
			for b.Loop() {
				_, err := c.Write(block)
				ok(b, err)
			}
			ok(b, c.(*net.TCPConn).CloseWrite())
			<-got
		})
	}
}
