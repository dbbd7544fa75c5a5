//go:build kernel

package loadbalancer

import (
	"encoding/binary"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Other programs, such as a VPN on the same host, route by packet marks.
func TestPacketMarksArePreserved(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	client := m.pod("10.64.0.1")
	serve(t, m.pod("10.64.0.2"), ":8080", "web")
	table := m.table()
	all := Service{Endpoints: ports("10.64.0.2:8080")}
	sticky := all
	sticky.Affinity = true
	cfg := m.config(map[Frontend]Service{vip("10.96.0.7:80", TCP): all, vip("10.96.0.8:80", TCP): sticky})
	clientAddr, serverAddr := netip.MustParseAddr("10.64.0.1"), netip.MustParseAddr("10.64.0.2")
	allow := func(a netip.Addr) Class { return Class{Name: "x", Rules: []Rule{{Peers: []netip.Addr{a}}}} }
	cfg.Policy = Policy{Ingress: map[netip.Addr]Class{serverAddr: allow(clientAddr)}, Egress: map[netip.Addr]Class{clientAddr: allow(serverAddr)}}
	m.set(table, cfg)
	run(t, m.ns, `nft -f - <<'X'
table ip other {
	chain first { type filter hook prerouting priority -150; iifname "sk-p*" meta mark set 0x420042; }
	chain own { type filter hook output priority -150; meta mark set 0x420042; }
	chain last {
		type filter hook postrouting priority 200;
		ct state new oifname "sk-p*" meta mark 0x420042 meta priority none counter
		ct state new oifname "sk-p*" counter
	}
}
X`)
	for _, to := range []string{"10.96.0.7:80", "10.96.0.8:80"} {
		wantReply(t, client, "tcp", to, "10.64.0.1 to web")
		if _, err := request(t, m.ns, "tcp", to); err != nil {
			t.Error(err)
		}
	}
	text := run(t, m.ns, "nft list chain ip other last")
	if strings.Count(text, "counter packets 4 ") != 2 {
		t.Errorf("want all 4 connections to keep their mark and have no priority set:\n%s", text)
	}
}

// A late reply that belongs to no connection is not translated, so it would reach the client from
// an address that the client never dialed.
func TestInvalidPacketsAreDropped(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	from := m.pod("10.64.0.1")
	external := m.outside()
	run(t, external, "ip route add 10.64.0.0/12 via 192.0.2.1")
	m.set(m.table(), m.config(nil))
	capture, err := inNS(t, external, func() (*net.IPConn, error) { return net.ListenIP("ip4:tcp", nil) })
	if err != nil {
		t.Fatal(err)
	}
	defer capture.Close()
	raw, err := inNS(t, from, func() (*net.IPConn, error) {
		return net.DialIP("ip4:tcp", nil, &net.IPAddr{IP: net.IPv4(192, 0, 2, 9)})
	})
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	late := make([]byte, 20)
	binary.BigEndian.PutUint16(late, 8080)
	binary.BigEndian.PutUint16(late[2:], 4000)
	late[12] = 5 << 4
	late[13] = 1<<4 | 1<<1 // SYN and ACK
	binary.BigEndian.PutUint16(late[16:], checksum(late))
	if _, err := raw.Write(late); err != nil {
		t.Fatal(err)
	}
	if _, err := request(t, from, "tcp", "192.0.2.9:81"); err == nil { // marks the end of the capture
		t.Fatal("connected to a port with no listener")
	}
	_ = capture.SetReadDeadline(time.Now().Add(replyTimeout))
	buf := make([]byte, 128)
	for {
		n, src, err := capture.ReadFromIP(buf)
		if err != nil {
			t.Fatal(err)
		}
		if src.IP.String() != "192.0.2.1" {
			t.Errorf("a packet from %s left the node: % x", src, buf[:n])
		}
		if n >= 14 && binary.BigEndian.Uint16(buf[2:]) == 81 {
			return
		}
	}
}

// checksum returns the TCP checksum of a segment from 10.64.0.1 to 192.0.2.9.
func checksum(segment []byte) uint16 {
	sum := uint32(unix.IPPROTO_TCP) + uint32(len(segment))
	for _, b := range [][]byte{{10, 64, 0, 1, 192, 0, 2, 9}, segment} {
		for i := 0; i < len(b); i += 2 {
			sum += uint32(binary.BigEndian.Uint16(b[i:]))
		}
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	return ^uint16(sum)
}
