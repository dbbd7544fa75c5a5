package object

import (
	"encoding/base64"
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/networking"
)

// UDP ports on which every node receives Pod traffic from other nodes.
const (
	TunnelPort    = 4789  // unencrypted
	WireGuardPort = 51820 // encrypted
)

// KindAddressPool is the kind that defines the addresses available to Services.
const KindAddressPool = "AddressPool"

// HostPort is a port on a node's host network.
type HostPort struct {
	Number   int32
	Protocol corev1.Protocol
}

// AgentPorts returns the ports that a node's agent uses. They cannot be used as host ports or node
// ports.
func AgentPorts(n *corev1.Node) []HostPort {
	out := []HostPort{{TunnelPort, corev1.ProtocolUDP}}
	if addr, err := netip.ParseAddrPort(n.Annotations[AnnotationAdvertise]); err == nil {
		out = append(out, HostPort{int32(addr.Port()), corev1.ProtocolTCP}, HostPort{int32(addr.Port()), corev1.ProtocolUDP})
	}
	if n.Annotations[AnnotationTunnelKey] != "" {
		out = append(out, HostPort{WireGuardPort, corev1.ProtocolUDP})
	}
	return out
}

// PodCIDRBits is the prefix length of a node's Pod address block, which holds 254 addresses.
const PodCIDRBits = networking.PodCIDRBits

// PodCIDRs returns the blocks from which a node's Pod addresses are allocated.
func PodCIDRs(n *corev1.Node) []netip.Prefix {
	var out []netip.Prefix
	for _, text := range n.Spec.PodCIDRs {
		if p, err := netip.ParsePrefix(text); err == nil && p.Addr().Is4() {
			out = append(out, p.Masked())
		}
	}
	return out
}

// SetPodCIDRs sets a node's Pod address blocks.
func SetPodCIDRs(n *corev1.Node, blocks []netip.Prefix) {
	n.Spec.PodCIDR = ""
	n.Spec.PodCIDRs = nil
	for _, b := range blocks {
		n.Spec.PodCIDRs = append(n.Spec.PodCIDRs, b.String())
	}
	if len(blocks) > 0 {
		n.Spec.PodCIDR = blocks[0].String()
	}
}

// TunnelKeySize is the length of a WireGuard key in bytes.
const TunnelKeySize = 32

// TunnelKey returns the public key that encrypts traffic to a node's Pods, or zero if that traffic
// is not encrypted.
func TunnelKey(n *corev1.Node) (key [TunnelKeySize]byte) {
	b, err := base64.StdEncoding.DecodeString(n.Annotations[AnnotationTunnelKey])
	if err == nil && len(b) == TunnelKeySize {
		key = [TunnelKeySize]byte(b)
	}
	return key
}
