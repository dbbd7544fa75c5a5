package overlay

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
)

const (
	defaultPort          = 4789
	defaultWireGuardPort = 51820
)

// complete validates c and returns a copy with the defaults filled in.
func (c *Config) complete() (*Config, error) {
	out := *c
	if out.Mode == "" {
		out.Mode = Auto
	}
	if out.Port == 0 {
		out.Port = defaultPort
	}
	if out.WireGuardPort == 0 {
		out.WireGuardPort = defaultWireGuardPort
	}
	out.Network &= 1<<24 - 1
	switch {
	case out.Mode != Auto && out.Mode != Tunnel && out.Mode != Direct:
		return nil, fmt.Errorf("unknown mode %q", out.Mode)
	case !out.Self.Addr.Is4():
		return nil, fmt.Errorf("node address %s is not IPv4", out.Self.Addr)
	case !out.Pods.IsValid() || !out.Pods.Addr().Is4():
		return nil, fmt.Errorf("range %s for Pods is not IPv4", out.Pods)
	case out.Services.IsValid() && !out.Services.Addr().Is4():
		return nil, fmt.Errorf("range %s for Services is not IPv4", out.Services)
	case out.Resolver.IsValid() && !out.Resolver.Is4():
		return nil, fmt.Errorf("resolver address %s is not IPv4", out.Resolver)
	case out.Encrypt && out.PrivateKey == [32]byte{}:
		return nil, errors.New("encryption requires a private key")
	}
	out.Pods = out.Pods.Masked()
	out.Services = out.Services.Masked()
	for _, b := range out.Self.Blocks {
		if !within(b, out.Pods) {
			return nil, fmt.Errorf("block %s of this node is not within %s", b, out.Pods)
		}
	}
	return &out, nil
}

// within reports whether outer contains inner.
func within(inner, outer netip.Prefix) bool {
	return inner.IsValid() && outer.IsValid() && inner.Bits() >= outer.Bits() && outer.Contains(inner.Addr())
}

// claim is one address block of one node. Earlier claims take precedence.
type claim struct {
	owner string
	peer  int // index in Peers, or -1 for this node
	block netip.Prefix
}

// resolveBlocks returns the valid blocks of each peer, in the order of c.Peers. A block is valid if
// it is within the Pod range and does not overlap an earlier claim. It returns an error for each
// block that it omits.
func resolveBlocks(c *Config) (blocks [][]netip.Prefix, errs []error) {
	blocks = make([][]netip.Prefix, len(c.Peers))
	claims := make([]claim, 0, len(c.Self.Blocks)+len(c.Peers))
	for _, b := range c.Self.Blocks {
		claims = append(claims, claim{c.Self.Name, -1, b.Masked()})
	}
	for i, p := range c.Peers {
		for _, b := range p.Blocks {
			if !within(b, c.Pods) {
				errs = append(errs, fmt.Errorf("block %s of %s is not within %s", b, p.Name, c.Pods))
				continue
			}
			claims = append(claims, claim{p.Name, i, b.Masked()})
		}
	}
	kept := claims
	if overlap(claims) {
		kept = nil
		for _, b := range claims {
			i := slices.IndexFunc(kept, func(k claim) bool { return k.block.Overlaps(b.block) })
			switch {
			case i < 0:
				kept = append(kept, b)
			case kept[i].peer != b.peer || kept[i].block != b.block: // a duplicate from the same node is harmless
				errs = append(errs, fmt.Errorf("block %s of %s conflicts with block %s of %s", b.block, b.owner, kept[i].block, kept[i].owner))
			}
		}
	}
	for _, k := range kept {
		if k.peer >= 0 {
			blocks[k.peer] = append(blocks[k.peer], k.block)
		}
	}
	return blocks, errs
}

// overlap reports whether any two claims overlap. After sorting, overlapping claims are adjacent.
// resolveBlocks runs this fast check first, because finding the conflicting owners is slow and
// rarely needed.
func overlap(claims []claim) bool {
	order := make([]netip.Prefix, len(claims))
	for i, c := range claims {
		order[i] = c.block
	}
	slices.SortFunc(order, func(a, b netip.Prefix) int {
		if d := a.Addr().Compare(b.Addr()); d != 0 {
			return d
		}
		return a.Bits() - b.Bits()
	})
	for i := 1; i < len(order); i++ {
		if order[i-1].Overlaps(order[i]) {
			return true
		}
	}
	return false
}
