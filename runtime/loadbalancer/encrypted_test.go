//go:build kernel

package loadbalancer

import (
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"
)

// Another node is on the link eth0. Its Pods' packets arrive on eth0 before encryption is enabled,
// and on "sk-wg" afterwards.
func TestEncryptedLinkIsRequired(t *testing.T) {
	t.Parallel()
	m := newTestNode(t)
	other := newNS(t)
	m.pod("10.64.0.1")
	serve(t, m.pods["10.64.0.1"], "10.64.0.1:80", "a")
	serve(t, m.ns, "0.0.0.0:81", "same node")
	for _, link := range []string{"eth0", "sk-wg"} {
		must(t, m.ns, func() error {
			veth := netlink.NewVeth(netlink.LinkAttrs{Name: link})
			veth.PeerName = "far-" + link
			veth.PeerNamespace = netlink.NsFd(other)
			return netlink.LinkAdd(veth)
		})
		run(t, m.ns, "ip link set "+link+" up")
		run(t, other, "ip link set far-"+link+" up")
	}
	// Like a WireGuard link, it does not use ARP.
	run(t, m.ns, "ip link set sk-wg arp off address 02:00:00:00:00:01")
	run(t, other, "ip link set far-sk-wg arp off address 02:00:00:00:00:01")
	run(t, m.ns, "ip addr add 192.0.2.1/24 dev eth0; ip addr add 10.64.0.0/32 dev sk-wg; ip route add 10.64.1.0/24 dev sk-wg; echo 0 > /proc/sys/net/ipv4/conf/all/rp_filter; echo 0 > /proc/sys/net/ipv4/conf/eth0/rp_filter; echo 0 > /proc/sys/net/ipv4/conf/sk-wg/rp_filter")
	run(t, other, "ip link set lo up; ip addr add 192.0.2.2/24 dev far-eth0; ip addr add 10.64.1.5/32 dev lo; ip route add 10.64.0.0/24 via 192.0.2.1 src 10.64.1.5; echo 0 > /proc/sys/net/ipv4/conf/all/rp_filter; echo 0 > /proc/sys/net/ipv4/conf/far-sk-wg/rp_filter; echo 0 > /proc/sys/net/ipv4/conf/far-eth0/rp_filter")
	serve(t, other, "192.0.2.2:81", "other node")
	table := m.table()
	cfg := m.config(nil)
	cfg.Nodes = []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")}
	m.set(table, cfg)
	wantReply(t, other, "tcp", "10.64.0.1:80", "10.64.1.5 to a") // unencrypted
	wantReply(t, m.pods["10.64.0.1"], "tcp", "192.0.2.1:81", "10.64.0.1 to same node")
	cfg.EncryptedLink = "sk-wg"
	m.set(table, cfg)
	if got, err := requestDropped(t, other, "tcp", "10.64.0.1:80"); err == nil {
		t.Errorf("an unencrypted packet from another node's Pod was accepted: %q", got)
	}
	run(t, other, "ip route replace 10.64.0.0/24 dev far-sk-wg src 10.64.1.5")
	wantReply(t, other, "tcp", "10.64.0.1:80", "10.64.1.5 to a")
	wantReply(t, m.pods["10.64.0.1"], "tcp", "192.0.2.1:81", "10.64.0.1 to same node")
	wantReply(t, m.pods["10.64.0.1"], "tcp", "192.0.2.2:81", "192.0.2.1 to other node")
	run(t, m.ns, "ip route add 10.64.1.5 dev sk-wg src 192.0.2.1")
	serve(t, other, "10.64.1.5:82", "remote Pod")
	wantReply(t, m.ns, "tcp", "10.64.1.5:82", "10.64.0.0 to remote Pod")
	cfg.EncryptedLink = ""
	m.set(table, cfg)
	run(t, other, "ip route replace 10.64.0.0/24 via 192.0.2.1 src 10.64.1.5")
	wantReply(t, other, "tcp", "10.64.0.1:80", "10.64.1.5 to a")
}
