package overlay

import "net/netip"

// WireGuard accepts only a peer's Pod addresses as sources, and sends it only packets for those. The
// connections of external clients keep their addresses by taking VXLAN inside WireGuard, in both directions.
// Pod traffic does not, so it pays nothing for that.

// planInnerTunnel plans the VXLAN link between the nodes' addresses on the WireGuard link.
func (c *Config) planInnerTunnel(p *plan) {
	self := c.Self.Blocks[0].Masked().Addr()
	p.tunnel = &tunnel{network: c.Network, port: c.Port, local: self, mac: vtep(self), mtu: p.mtu - vxlanOverhead}
	p.addresses[address{VXLANLink, self}] = true
	p.hardenLink(VXLANLink)
	p.marked.addVisitorRule()
}

// innerHop returns the next hop that leads to a node through the inner tunnel, given the node's tunnel
// address. That address itself is routed through WireGuard. The result is reserved, and never appears in
// a packet.
func innerHop(remote netip.Addr) netip.Addr {
	b := remote.As4()
	return netip.AddrFrom4([4]byte{241, b[1], b[2], b[3]})
}

// addInnerPeer plans the path through the inner tunnel to the peer that has the blocks.
func (p *plan) addInnerPeer(blocks []netip.Prefix) {
	remote := blocks[0].Addr()
	hop := innerHop(remote)
	p.neighbors[hop] = vtep(remote)
	p.forwards[vtep(remote)] = remote
	p.add(route{routeKey: routeKey{netip.PrefixFrom(hop, hop.BitLen()), routeMetric}, link: VXLANLink})

	for _, b := range blocks {
		p.marked.routes[markedRoute{table: visitorTable, dst: b, via: hop, link: VXLANLink}] = true
	}
}
