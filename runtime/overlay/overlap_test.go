//go:build kernel

package overlay

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/vishvananda/netlink"
)

func TestHostNetworksOmitTheOverlaysOwn(t *testing.T) {
	t.Parallel()
	a := host(t)
	router(t).attach(a, "west", "192.168.1.254/24", "192.168.1.1/24")
	peers := []Peer{peer(2, "192.168.1.2"), peer(3, "203.0.113.3")}
	must(t, a.f.Set(t.Context(), Config{Self: peer(1, "192.168.1.1"), Peers: peers, Pods: pods, Services: services, Resolver: addr("169.254.53.53")}))
	a.pod("10.64.1.5", 1450)
	must(t, a.h.RouteAdd(&netlink.Route{Table: 52, Dst: ipNet(netip.MustParsePrefix("10.70.0.0/16")), Gw: addr("192.168.1.254").AsSlice()}))
	var got []string
	must(t, inNamespace(a.ns, func() error {
		networks, err := HostNetworks()
		for _, n := range networks {
			got = append(got, n.String())
		}
		return err
	}))
	slices.Sort(got)
	want := []string{
		"the address 127.0.0.1/8 on lo", "the address 192.168.1.1/24 on eth0", "the gateway 192.168.1.254 on eth0",
		"the route 0.0.0.0/0 on eth0", "the route 10.70.0.0/16 on eth0",
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("HostNetworks() (-want +got):\n%s", diff)
	}
}

func TestContainerBridgesLeadToNoOtherMachine(t *testing.T) {
	t.Parallel()
	a := host(t)
	bridge := func(name string) int {
		link := &netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: name}}
		must(t, a.h.LinkAdd(link))
		return link.Index
	}
	bridge("br-empty")
	bridge("br-routed")
	must(t, a.h.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "veth0", MasterIndex: bridge("br-mail")}, PeerName: "veth1"}))
	must(t, a.h.LinkAdd(&netlink.Vxlan{LinkAttrs: netlink.LinkAttrs{Name: "uplink", MasterIndex: bridge("br-lan")}, VxlanId: 7}))

	var got []string
	must(t, inNamespace(a.ns, func() (err error) {
		got, err = ContainerBridges([]HostNetwork{{Kind: Gateway, Link: "br-routed"}})
		return err
	}))
	if diff := cmp.Diff([]string{"br-empty", "br-mail"}, got); diff != "" {
		t.Errorf("ContainerBridges() (-want +got):\n%s", diff)
	}
}
