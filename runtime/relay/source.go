package relay

import (
	"crypto/sha256"
	"net/netip"
	"slices"
	"sync"

	"github.com/skein-dev/skein/internal/project/composenet"
)

// visitorBits is the prefix length of one visitor's network. A visitor can use any address in it.
const visitorBits = 64

// maxVisitors limits the networks that a relay remembers for lookUp.
const maxVisitors = 1 << 16

// StandIn returns the address for an IPv6 visitor. It is the same on all nodes.
func StandIn(visitor netip.Addr) netip.Addr {
	sum := sha256.Sum256(networkOf(visitor).Addr().AsSlice())
	sum[0] = composenet.StandInRange.Addr().As4()[0] | sum[0]&(0xff>>composenet.StandInRange.Bits())
	return netip.AddrFrom4([4]byte(sum[:4]))
}

func networkOf(addr netip.Addr) netip.Prefix { return netip.PrefixFrom(addr, visitorBits).Masked() }

// isLocal reports whether an IPv6 client that has dialed an address of the host is on the host or its LAN.
func isLocal(client, dialed netip.Addr) bool {
	return client.IsLoopback() || client.IsPrivate() || client.IsLinkLocalUnicast() || networkOf(client) == networkOf(dialed)
}

// sourceFor returns the address from which the relay connects for a client.
func (s *server) sourceFor(client, dialed netip.Addr, p Port) netip.Addr {
	cfg := s.config.Load()
	switch {
	case client.IsLoopback() && p.HostIsLocal:
		return cfg.Local
	case client.Is4() && client.IsLoopback():
		return cfg.Host
	case client.Is4():
		return client
	case isLocal(client, dialed):
		return cfg.Local
	}

	s.visitors.add(networkOf(client))
	return StandIn(client)
}

// visitors remembers the networks of the latest IPv6 visitors, in two generations.
type visitors struct {
	mu           sync.Mutex
	newer, older map[netip.Prefix]bool
}

func (v *visitors) add(network netip.Prefix) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.newer == nil || len(v.newer) >= maxVisitors/2 {
		v.older = v.newer
		v.newer = map[netip.Prefix]bool{}
	}
	v.newer[network] = true
}

// lookUp returns the networks that have a stand-in address.
func (v *visitors) lookUp(standIn netip.Addr) []netip.Prefix {
	v.mu.Lock()
	defer v.mu.Unlock()

	var out []netip.Prefix
	for _, generation := range []map[netip.Prefix]bool{v.newer, v.older} {
		for network := range generation {
			if StandIn(network.Addr()) == standIn && !slices.Contains(out, network) {
				out = append(out, network)
			}
		}
	}
	return out
}
