package podspec

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// BoundPorts returns the host ports that a Pod opens on one specific address of a node. It omits
// ports on all addresses and on loopback, which every node can provide.
func BoundPorts(s *corev1.PodSpec) (out []netip.AddrPort) {
	for _, list := range [][]corev1.Container{s.InitContainers, s.Containers} {
		for i := range list {
			for _, p := range list[i].Ports {
				if p.HostIP == "" || p.HostPort == 0 {
					continue
				}
				addr, err := netip.ParseAddr(p.HostIP)
				port := netip.AddrPortFrom(addr, uint16(p.HostPort))
				if err == nil && !addr.IsUnspecified() && !addr.IsLoopback() && !slices.Contains(out, port) {
					out = append(out, port)
				}
			}
		}
	}
	return out
}
