package routernet

import (
	"net/netip"
	"slices"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/consensus/state"
)

// The router listens for each port of a GatewayAddress on one of these ports of LocalAddr. They are
// above Linux's default range of ephemeral ports. The router process accepts 250 listeners in all.
const (
	FirstGatewayPort = 61100
	MaxGatewayPorts  = 240
)

// GatewayListener returns the address on which the router listens for a port of a GatewayAddress.
func GatewayListener(p ingress.BoundPort) netip.AddrPort {
	return netip.AddrPortFrom(LocalAddr, p.Local)
}

// GatewayAddrs returns the addresses at which a GatewayAddress is reachable. node is the address of
// a node, which is the result if the GatewayAddress has no addresses of its own.
func GatewayAddrs(g *ingress.GatewayAddress, node netip.Addr) []netip.Addr {
	var out []netip.Addr
	for _, text := range g.Status.Addresses {
		if addr, err := netip.ParseAddr(text); err == nil {
			out = append(out, addr)
		}
	}
	if len(out) == 0 && node.IsValid() {
		out = append(out, node)
	}
	return out
}

// sharesPorts reports whether a Site needs the router's ports 80 and 443.
func sharesPorts(r Reader) bool {
	return slices.ContainsFunc(r.List(object.KindSite, "", ""), func(row *state.Row) bool { return !ingress.IsScoped(row.Key.Name) })
}
