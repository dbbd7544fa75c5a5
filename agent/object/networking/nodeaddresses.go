package networking

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"
)

// OwnAddresses returns the addresses that a node reports as its own. Nodes do not report addresses
// with a /32 prefix, except for the advertised address.
func OwnAddresses(n *corev1.Node) (out []netip.Addr) {
	for _, a := range n.Status.Addresses {
		if addr, err := netip.ParseAddr(a.Address); err == nil && a.Type == corev1.NodeInternalIP {
			out = append(out, addr)
		} else if p, err := netip.ParsePrefix(a.Address); err == nil && a.Type == AddressSubnet {
			out = append(out, p.Addr())
		}
	}
	return out
}
