package core

import corev1 "k8s.io/api/core/v1"

// AddressPodNetwork is the type of the Node address under which an agent publishes its
// PodNetworkMode. Builds without the network self-test do not publish this address. A leader that
// runs such a build stores the address unchanged.
const AddressPodNetwork corev1.NodeAddressType = "skein.dev/PodNetwork"

// A PodNetworkMode is how a node reaches the Pods of other nodes.
type PodNetworkMode string

// The first three modes are the values of --pod-network.
const (
	PodNetworkAuto   PodNetworkMode = "auto"
	PodNetworkTunnel PodNetworkMode = "tunnel"
	PodNetworkDirect PodNetworkMode = "direct"
	// PodNetworkFallback is PodNetworkAuto after direct routing has failed. The node and its peers
	// use VXLAN between them.
	PodNetworkFallback PodNetworkMode = "fallback"
)

// PodNetworkOf returns the mode that n publishes, or "" if n does not run the network self-test.
func PodNetworkOf(n *corev1.Node) PodNetworkMode {
	for _, a := range n.Status.Addresses {
		if a.Type == AddressPodNetwork {
			return PodNetworkMode(a.Address)
		}
	}
	return ""
}

// Reasons for the Node condition NetworkUnavailable, which holds the result of the self-test.
const (
	ReasonSelfTestPassed     = "SelfTestPassed"
	ReasonProbeSetupFailed   = "ProbeSetupFailed"
	ReasonForwardingBlocked  = "ForwardingBlocked"
	ReasonDNSBlocked         = "DNSBlocked"
	ReasonServiceUnreachable = "ServiceUnreachable"
	ReasonPeerUnreachable    = "PeerUnreachable"
	ReasonPathMTUTooSmall    = "PathMTUTooSmall"
	ReasonClientsBlocked     = "ClientsBlocked"
	ReasonRangeOverlap       = "RangeOverlap"
)

// BlocksProbes reports whether a node that fails its self-test for this reason is known to drop
// the probes of other nodes too.
func BlocksProbes(reason string) bool {
	return reason == ReasonProbeSetupFailed || reason == ReasonForwardingBlocked
}
