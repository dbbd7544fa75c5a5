package routernet

import (
	"net/netip"
	"slices"

	"github.com/skein-dev/skein/agent/object/ingress"
)

// ProxySources returns the address ranges of the peers that must send a PROXY protocol header. A
// Pod that connects to a site sends no such header, and its source address is either its own or its
// node's. The Pod range and the node addresses are therefore excluded from any wider range, such as
// the 10.0.0.0/8 of a provider's network. A node address or a part of the Pod range is included
// only if the spec lists it explicitly.
func ProxySources(spec *ingress.RouterSpec, pods netip.Prefix, nodes []netip.Addr) []netip.Prefix {
	var out []netip.Prefix
	for _, text := range spec.ProxyProtocol {
		source, ok := ingress.ParseSource(text)
		if !ok {
			continue // validated
		}
		inside := []netip.Prefix{pods}
		for _, addr := range nodes {
			inside = append(inside, netip.PrefixFrom(addr, addr.BitLen()))
		}
		out = appendWithout(out, source.Masked(), narrower(inside, source))
	}
	return out
}

// narrower returns the prefixes that are proper subsets of p.
func narrower(list []netip.Prefix, p netip.Prefix) []netip.Prefix {
	var out []netip.Prefix
	for _, q := range list {
		if q.Bits() > p.Bits() && p.Contains(q.Addr()) {
			out = append(out, q)
		}
	}
	return out
}

// appendWithout appends prefixes that together cover p except for holes. Each hole must be narrower
// than p.
func appendWithout(out []netip.Prefix, p netip.Prefix, holes []netip.Prefix) []netip.Prefix {
	if len(holes) == 0 {
		return append(out, p)
	}
	high := p.Addr().AsSlice()
	high[p.Bits()/8] |= 0x80 >> (p.Bits() % 8)
	second, _ := netip.AddrFromSlice(high) // the length is unchanged
	for _, addr := range []netip.Addr{p.Addr(), second} {
		if half := netip.PrefixFrom(addr, p.Bits()+1); !slices.Contains(holes, half) {
			out = appendWithout(out, half, narrower(holes, half))
		}
	}
	return out
}
