package object

import (
	"encoding/base64"
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/networking"
)

// UDP ports at which every node hears packets of Pods from others.
const (
	TunnelPort    = 4789  // in the clear
	WireGuardPort = 51820 // encrypted
)

// KindAddressPool is that of the addresses which the cluster gives to Services.
const KindAddressPool = "AddressPool"

// A HostPort is one of a machine's own.
type HostPort struct {
	Number   int32
	Protocol corev1.Protocol
}

// AgentPorts are those of a node that its agent needs: no Pod gets them, and no
// Service's node port is one.
func AgentPorts(n *corev1.Node) []HostPort {
	out := []HostPort{{TunnelPort, corev1.ProtocolUDP}}
	if at, err := netip.ParseAddrPort(n.Annotations[AnnotationAdvertise]); err == nil {
		out = append(out, HostPort{int32(at.Port()), corev1.ProtocolTCP}, HostPort{int32(at.Port()), corev1.ProtocolUDP})
	}
	if n.Annotations[AnnotationTunnelKey] != "" {
		out = append(out, HostPort{WireGuardPort, corev1.ProtocolUDP})
	}
	return out
}

// Where the cluster's addresses are from. They are of the cluster alone, and no
// machine of it may have one itself.
var (
	PodRange     = networking.PodRange
	ServiceRange = networking.ServiceRange
)

// ProbeRange is the end of PodRange. It is not assigned to nodes: it has one address per block for
// the network self-test.
var ProbeRange = netip.MustParsePrefix("10.79.240.0/20")

// ProbeAddresses returns the addresses of the two self-test namespaces of the node whose first
// block is given. The primary one is the block's last address, which no Pod gets, and is routed
// like a Pod's. The secondary one is in ProbeRange, and other nodes always reach it through VXLAN.
func ProbeAddresses(block netip.Prefix) (primary, secondary netip.Addr) {
	b, base := block.Masked().Addr().As4(), ProbeRange.Addr().As4()
	return netip.AddrFrom4([4]byte{b[0], b[1], b[2], 255}), netip.AddrFrom4([4]byte{base[0], base[1], base[2] | b[1]&0x0f, b[2]})
}

// PodCIDRBits is the length of such a prefix: 254 addresses.
const PodCIDRBits = 24

// PodCIDRs are the prefixes from which a node's Pods get their addresses.
func PodCIDRs(n *corev1.Node) []netip.Prefix {
	var out []netip.Prefix
	for _, text := range n.Spec.PodCIDRs {
		if p, err := netip.ParsePrefix(text); err == nil && p.Addr().Is4() {
			out = append(out, p.Masked())
		}
	}
	return out
}

// SetPodCIDRs sets them.
func SetPodCIDRs(n *corev1.Node, blocks []netip.Prefix) {
	n.Spec.PodCIDR, n.Spec.PodCIDRs = "", nil
	for _, b := range blocks {
		n.Spec.PodCIDRs = append(n.Spec.PodCIDRs, b.String())
	}
	if len(blocks) > 0 {
		n.Spec.PodCIDR = blocks[0].String()
	}
}

// TunnelKeySize is the length of a key of WireGuard, in bytes.
const TunnelKeySize = 32

// TunnelKey is the public key by which others encrypt what they send to a node's Pods,
// zero if they do not.
func TunnelKey(n *corev1.Node) (key [TunnelKeySize]byte) {
	b, err := base64.StdEncoding.DecodeString(n.Annotations[AnnotationTunnelKey])
	if err == nil && len(b) == TunnelKeySize {
		key = [TunnelKeySize]byte(b)
	}
	return key
}
