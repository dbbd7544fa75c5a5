package networking

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
)

// Types of Node addresses that describe the node's networks. Both are in CIDR notation.
const (
	AddressSubnet  corev1.NodeAddressType = "skein.dev/Subnet"  // an interface address: 192.0.2.1/24
	AddressGateway corev1.NodeAddressType = "skein.dev/Gateway" // a router: 192.0.2.254/32
)

// ReservedAddresses returns the addresses that a pool must not allocate because the nodes' networks
// need them. Each value completes the sentence "The address is ...".
func ReservedAddresses(nodes []*corev1.Node) map[netip.Addr]string {
	out := map[netip.Addr]string{}
	reserve := func(addr netip.Addr, why string) {
		if addr.IsValid() && out[addr] == "" {
			out[addr] = why
		}
	}
	for _, n := range nodes {
		reserve(NodeIP(n), "the address of node "+n.Name)
	}
	for _, n := range nodes {
		for _, a := range n.Status.Addresses {
			p, err := netip.ParsePrefix(a.Address)
			switch {
			case err != nil:
			case a.Type == AddressGateway:
				reserve(p.Addr(), "a gateway of node "+n.Name)
			case a.Type == AddressSubnet:
				reserve(p.Addr(), "an address of node "+n.Name)
				// A /31 has neither a network nor a broadcast address (RFC 3021).
				if first, last, err := parseRange(a.Address); err == nil && p.Bits() < 31 {
					reserve(first, "the network address of "+p.Masked().String())
					reserve(last, "the broadcast address of "+p.Masked().String())
				}
			}
		}
	}
	return out
}
