package overlay

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
)

// Origin holds the MAC addresses that identify a peer's packets, and the next hop that sends a
// reply back to the peer regardless of the reply's destination.
type Origin struct {
	Peer string
	Via  netip.Addr // it is routed to the peer
	MACs [][6]byte
}

// Origins returns the peers whose packets can be identified by MAC address, and that can be sent
// replies with any destination. These are the peers on the same link and the peers behind a VXLAN
// tunnel, which may be inside WireGuard. Peers behind a gateway are excluded, because the gateway
// forwards by destination only.
func (f *Fabric) Origins() []Origin {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.config == nil {
		return nil
	}
	known := f.peerMACs
	f.peerMACs = map[netip.Addr]mac{}
	neighbors := map[string]map[netip.Addr]mac{} // neighbors by link
	var out []Origin
	for _, p := range f.config.Peers {
		w, ok := f.last.paths[p.Name]
		if !ok || w.kind == direct && w.via != p.Addr {
			continue
		}
		via := p.Blocks[0].Masked().Addr()
		origin := Origin{Peer: p.Name, Via: via, MACs: [][6]byte{vtep(via)}} // the peer may send through the tunnel even if this node does not
		if w.kind == wireguard {
			origin.Via = innerHop(via)
		}
		if w.kind == direct {
			if neighbors[w.link] == nil {
				neighbors[w.link] = f.neighborsOn(w.link)
			}
			m, resolved := neighbors[w.link][p.Addr]
			if !resolved {
				f.resolve(w.link, p.Addr) // Watch reports the result
				m = known[p.Addr]         // the kernel forgets the address of a peer that is idle or down
			}
			f.peerMACs[p.Addr] = m
			if m == (mac{}) {
				continue
			}
			origin.MACs = append(origin.MACs, m)
		}
		out = append(out, origin)
	}
	slices.SortFunc(out, func(a, b Origin) int { return cmp.Compare(a.Peer, b.Peer) })
	return out
}

// neighborsOn returns the known MAC addresses on a link. Errors are ignored; the next neighbor
// update triggers another read.
func (f *Fabric) neighborsOn(link string) map[netip.Addr]mac {
	out := map[netip.Addr]mac{}
	l, err := f.h.LinkByName(link)
	if err != nil {
		return out
	}
	list, err := f.h.NeighList(l.Attrs().Index, netlink.FAMILY_V4)
	if err != nil {
		return out
	}
	for i := range list {
		if addr, ok := netip.AddrFromSlice(list[i].IP); ok && len(list[i].HardwareAddr) == len(mac{}) {
			out[addr.Unmap()] = mac(list[i].HardwareAddr)
		}
	}
	return out
}

// resolve makes the kernel send an ARP request for addr.
func (f *Fabric) resolve(link string, addr netip.Addr) {
	if l, err := f.h.LinkByName(link); err == nil {
		_ = f.h.NeighSet(&netlink.Neigh{LinkIndex: l.Attrs().Index, Family: netlink.FAMILY_V4, Flags: netlink.NTF_USE, IP: addr.AsSlice()}) // best effort: traffic from the peer resolves it too
	}
}

// macChanged reports whether a peer's MAC address differs from the one that Origins last saw.
func (f *Fabric) macChanged(n netlink.Neigh) bool {
	addr, ok := netip.AddrFromSlice(n.IP)
	if !ok || len(n.HardwareAddr) != len(mac{}) {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	previous, peer := f.peerMACs[addr.Unmap()]
	return peer && previous != mac(n.HardwareAddr)
}
