//go:build kernel

package floating

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"runtime"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// withHost runs test on a thread in a new network namespace. The namespace has a veth interface
// eth0 with the address 192.0.2.1/24, and the peer of eth0 is up.
func withHost(t *testing.T, test func(m *Host)) {
	t.Helper()
	t.Parallel()
	done := make(chan struct{})
	go func() {
		defer close(done)
		runtime.LockOSThread() // never unlocked: the thread exits with the goroutine
		if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
			t.Error(err)
			return
		}
		sh(t, "ip link set lo up; ip link add eth0 type veth peer name far; ip link set far up; ip link set eth0 up; ip addr add 192.0.2.1/24 dev eth0")
		m, err := Open(netip.MustParseAddr("192.0.2.1"))
		if err != nil {
			t.Error(err)
			return
		}
		defer m.Close()
		test(m)
	}()
	<-done
}

func sh(t *testing.T, line string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", line).CombinedOutput(); err != nil {
		t.Errorf("%s: %v\n%s", line, err, out)
	}
}

func has(t *testing.T, m *Host, addr netip.Addr) bool {
	t.Helper()
	all, err := m.Addresses()
	if err != nil {
		t.Error(err)
	}
	return slices.Contains(all, addr)
}

// eventTimeout bounds the wait for an expected event. Only a failing test reaches it.
const eventTimeout = 30 * time.Second

func TestAddressExpires(t *testing.T) {
	withHost(t, func(m *Host) {
		addr := netip.MustParseAddr("192.0.2.50")
		for range 8 { // longer than a single hold lasts
			held := time.Now()
			if err := m.Hold(addr); err != nil {
				t.Error(err)
				return
			}
			time.Sleep(250 * time.Millisecond)
			// If the test was stalled for most of the lifetime, the address may have expired.
			if !has(t, m, addr) && time.Since(held) < kernelLifetime*9/10 {
				t.Error("the address expired while it was held")
			}
		}
		// A busy kernel removes expired addresses late, so check the address's configured lifetime.
		all, err := m.h.AddrList(nil, unix.AF_INET)
		if err != nil {
			t.Error(err)
		}
		for _, a := range all {
			if a.IP.Equal(addr.AsSlice()) && a.ValidLft > int(kernelLifetime.Seconds()) {
				t.Errorf("the address is valid for %d s, want at most %v", a.ValidLft, kernelLifetime)
			}
		}
		for deadline := time.Now().Add(eventTimeout); has(t, m, addr); time.Sleep(5 * time.Millisecond) {
			if time.Now().After(deadline) {
				t.Error("the address does not expire")
				return
			}
		}
	})
}

func TestDropForeignAddress(t *testing.T) {
	withHost(t, func(m *Host) {
		sh(t, "ip addr add 192.0.2.51/32 dev lo; ip addr add 192.0.2.51/32 dev eth0; ip addr add 192.0.2.52/24 dev eth0")
		addr := netip.MustParseAddr("192.0.2.51")
		for range 2 { // the second call finds nothing to delete
			if err := m.Drop(addr); err != nil {
				t.Error(err)
			}
		}
		if has(t, m, addr) {
			t.Error("the address still exists")
		}
		if err := m.Drop(netip.MustParseAddr("192.0.2.52")); err != nil {
			t.Error(err)
		}
		sh(t, "ip -o addr show dev eth0 | grep -q 192.0.2.52/24") // the host's own address is kept
	})
}

// neighbor simulates a host at the other end of the link.
type neighbor struct {
	t    *testing.T
	sock int
}

func newNeighbor(t *testing.T) *neighbor {
	t.Helper()
	far, err := net.InterfaceByName("far")
	if err != nil {
		t.Fatal(err)
	}
	sock, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, int(arpProtocol))
	if err == nil {
		err = unix.Bind(sock, &unix.SockaddrLinklayer{Protocol: arpProtocol, Ifindex: far.Index})
	}
	if err == nil {
		err = unix.SetsockoptTimeval(sock, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Usec: 20_000})
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Close(sock) })
	return &neighbor{t: t, sock: sock}
}

// resolves sends an ARP request for addr and reports whether the host answers.
func (n *neighbor) resolves(addr netip.Addr) bool {
	n.t.Helper()
	frame := announcement(arpRequest, net.HardwareAddr{2, 0, 0, 0, 0, 9}, addr)
	copy(frame[28:], []byte{192, 0, 2, 9}) // sender IP
	if _, err := unix.Write(n.sock, frame); err != nil {
		n.t.Error(err)
		return false
	}
	for {
		buf := make([]byte, 128)
		got, err := unix.Read(n.sock, buf)
		if errors.Is(err, unix.EINTR) { // a read with a timeout is not restarted after a signal
			continue
		}
		if err != nil {
			return false
		}
		if ip := addr.As4(); got >= 42 && buf[21] == arpReply && bytes.Equal(buf[28:32], ip[:]) {
			return true
		}
	}
}

func TestARPStopsAfterLifetime(t *testing.T) {
	withHost(t, func(m *Host) {
		addr := netip.MustParseAddr("192.0.2.50")
		far := newNeighbor(t)
		hold := func() time.Time {
			if err := m.Hold(addr); err != nil {
				t.Error(err)
			}
			return time.Now()
		}
		// answersWhileHeld keeps renewing the address, as the agent does, and reports whether the
		// host answers ARP for it. Renewal is needed because a new link starts to carry packets
		// asynchronously, and a single hold can expire while the test is stalled.
		answersWhileHeld := func() bool {
			for deadline := hold().Add(eventTimeout); !far.resolves(addr); {
				if hold().After(deadline) {
					return false
				}
			}
			return true
		}
		for range 5 { // longer than a single hold lasts
			hold()
			time.Sleep(200 * time.Millisecond)
		}
		for last := hold(); ; {
			elapsed := time.Since(last)
			if !far.resolves(addr) {
				t.Logf("ARP answers stopped within %v", elapsed)
				break
			}
			if limit := Lifetime + 20*time.Millisecond; elapsed > limit {
				t.Errorf("ARP answered after %v, want at most %v", elapsed, limit)
				break
			}
		}
		if !answersWhileHeld() {
			t.Error("no ARP answer after holding the address again")
		}
		sh(t, "nft flush ruleset")
		hold()
		sh(t, "nft list table netdev "+tableName+" | grep -q 'arp daddr ip @had arp daddr ip != @held drop'")
		sh(t, "ip link del eth0; ip link add eth0 type veth peer name far; ip link set far up; ip link set eth0 up; ip addr add 192.0.2.1/24 dev eth0")
		far = newNeighbor(t)
		if !answersWhileHeld() {
			t.Error("no ARP answer on a re-created link")
		}
		if err := m.Remove(); err != nil {
			t.Error(err)
		}
		if err := m.Remove(); err != nil {
			t.Errorf("Remove() without a table: %v", err)
		}
	})
}

func TestAnnounce(t *testing.T) {
	withHost(t, func(m *Host) {
		sock, err := unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, int(arpProtocol))
		if err != nil {
			t.Error(err)
			return
		}
		defer unix.Close(sock)
		if err := unix.SetsockoptTimeval(sock, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &unix.Timeval{Sec: int64(eventTimeout.Seconds())}); err != nil {
			t.Error(err)
		}
		if err := m.Announce(netip.MustParseAddr("192.0.2.50")); err != nil {
			t.Error(err)
			return
		}
		ops := map[byte]bool{}
		for len(ops) < 2 {
			buf := make([]byte, 128)
			n, _, err := unix.Recvfrom(sock, buf, 0)
			if errors.Is(err, unix.EINTR) {
				continue
			}
			if err != nil {
				t.Errorf("received only the ARP operations %v, want a request and a reply: %v", ops, err)
				return
			}
			if frame := buf[:n]; n >= 42 && bytes.Equal(frame[28:32], []byte{192, 0, 2, 50}) && bytes.Equal(frame[38:42], []byte{192, 0, 2, 50}) {
				ops[frame[21]] = true
			}
		}
	})
}

// arpProtocol is ETH_P_ARP in network byte order, as packet sockets require.
const arpProtocol = 0x0608

func TestProbeFindsAnotherHost(t *testing.T) {
	withHost(t, func(m *Host) {
		// Move the other end of the link to a second network namespace. The namespace exists until
		// the stdin of cat is closed.
		host := exec.Command("cat")
		host.SysProcAttr = &unix.SysProcAttr{Cloneflags: unix.CLONE_NEWNET}
		input, err := host.StdinPipe()
		if err == nil {
			err = host.Start()
		}
		if err != nil {
			t.Error(err)
			return
		}
		defer host.Wait()
		defer input.Close()
		sh(t, fmt.Sprintf(`ip link set far address 02:00:00:00:00:07 netns %[1]d
			nsenter -t %[1]d -n sh -ec 'ip link set far up; ip addr add 192.0.2.7/24 dev far; ip addr add 198.51.100.7/24 dev far'`, host.Process.Pid))
		// The link may need a moment to come up.
		for deadline := time.Now().Add(eventTimeout); ; {
			mac, err := m.Probe(netip.MustParseAddr("192.0.2.7"))
			if mac.String() == "02:00:00:00:00:07" {
				break
			}
			if time.Now().After(deadline) {
				t.Errorf("Probe of the other host's address = %v, %v; want 02:00:00:00:00:07", mac, err)
				return
			}
		}
		for desc, addr := range map[string]string{"a free address": "192.0.2.8", "a routed address": "198.51.100.7"} {
			if mac, err := m.Probe(netip.MustParseAddr(addr)); mac != nil || err != nil {
				t.Errorf("Probe of %s = %v, %v; want no conflict", desc, mac, err)
			}
		}
	})
}

func TestSubnetsAndGateways(t *testing.T) {
	withHost(t, func(m *Host) {
		sh(t, "ip addr add 192.0.2.50/32 dev eth0; ip route add default via 192.0.2.254; ip route add 10.64.1.0/24 via 192.0.2.2")
		subnets, err1 := m.Subnets()
		gateways, err2 := m.Gateways(netip.MustParsePrefix("10.64.0.0/12"))
		if got, want := fmt.Sprint(subnets, gateways, err1, err2), "[192.0.2.1/24] [192.0.2.254] <nil> <nil>"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}
