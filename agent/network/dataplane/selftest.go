package dataplane

import (
	"errors"
	"net/netip"
	"slices"

	"github.com/skein-dev/skein/agent/network/dataplane/selftest"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/runtime/loadbalancer"
	"github.com/skein-dev/skein/runtime/netprobe"
)

// probeFrontend returns the Service that the self-test probes. No real Service gets its address.
func (t *DataPlane) probeFrontend() loadbalancer.Frontend {
	return loadbalancer.Frontend{Addr: t.cfg.Ranges.Services().Addr(), Protocol: loadbalancer.TCP, Port: netprobe.Port}
}

// probeAddrs returns the addresses of a node's probe namespaces, by netprobe.Endpoint.
func (t *DataPlane) probeAddrs(n node) [2]netip.Addr {
	primary, secondary := t.cfg.Ranges.ProbeAddresses(n.blocks[0])
	return [2]netip.Addr{primary, secondary}
}

// probePods returns this node's probe namespaces as table entries. They are not in t.localPods, so
// no NetworkPolicy selects them. The caller holds mu.
func (t *DataPlane) probePods() []loadbalancer.Pod {
	self := t.model.nodes[t.cfg.Node]
	if !t.cfg.SelfTest || len(self.blocks) == 0 {
		return nil
	}
	addrs := t.probeAddrs(self)
	return []loadbalancer.Pod{
		{Addr: addrs[netprobe.Primary], Link: netprobe.Primary.Link()},
		{Addr: addrs[netprobe.Secondary], Link: netprobe.Secondary.Link()},
	}
}

// addProbeService adds the probed Service to frontends. The caller holds mu.
func (t *DataPlane) addProbeService(frontends map[loadbalancer.Frontend]loadbalancer.Service) {
	if pods := t.probePods(); pods != nil {
		to := netip.AddrPortFrom(pods[netprobe.Secondary].Addr, netprobe.Port)
		frontends[t.probeFrontend()] = loadbalancer.Service{Endpoints: []netip.AddrPort{to}, Uncounted: true}
	}
}

// Topology returns the targets of the self-test, or nil until the network is set up.
func (t *DataPlane) Topology() *selftest.Topology { return t.topology.Load() }

// updateTopology recomputes Topology. The caller holds mu.
func (t *DataPlane) updateTopology() {
	self := t.model.nodes[t.cfg.Node]
	if !t.cfg.SelfTest || !t.initialized || len(self.blocks) == 0 {
		return
	}
	var peers []selftest.Peer
	for name, n := range t.model.nodes {
		if name != t.cfg.Node && n.answersProbes && n.addr.IsValid() && len(n.blocks) > 0 {
			path, _ := t.cfg.Overlay.Path(name)
			peers = append(peers, selftest.Peer{Name: name, Addr: n.addr, Probes: t.probeAddrs(n), Path: path, Mode: n.mode})
		}
	}
	var err error
	if t.MTU() == 0 && t.lastOverlayErr != "" { // with an MTU, the error concerns only some routes
		err = errors.New(t.lastOverlayErr)
	}
	t.topology.Store(&selftest.Topology{
		Local:   netprobe.Config{Addrs: t.probeAddrs(self), MTU: t.MTU(), Resolver: Resolver, Domain: podspec.ClusterDomain},
		Service: t.probeFrontend().Addr, Link: t.cfg.Overlay.Link(), Peers: selftest.SelectPeers(t.cfg.Address, peers), Err: err,
	})
}

// fallsBack reports whether a pair of nodes uses VXLAN even though direct routing is possible. Both
// nodes decide from their published modes, so they switch at the same log entry. A node does not
// fall back for a peer that publishes no mode or is configured to route directly, because that peer
// would not reply through the tunnel.
func fallsBack(self, peer core.PodNetworkMode) bool {
	return peer == core.PodNetworkFallback || self == core.PodNetworkFallback && peer != "" && peer != core.PodNetworkDirect
}

// tunneled returns the addresses of the nodes that are reached through VXLAN. The caller holds mu.
func (t *DataPlane) tunneled() []netip.Addr {
	var out []netip.Addr
	for name, n := range t.model.nodes {
		if path, _ := t.cfg.Overlay.Path(name); path == selftest.PathVXLAN {
			out = append(out, n.addr)
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return out
}
