package loadbalancer

import (
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Alias is the address at which a local Pod reaches a frontend of protocol Any.
type Alias struct {
	Pod     netip.Addr
	Service netip.Addr // the frontend's address
	// Addr is the address that the Pod connects to. It is either Service, or another address that
	// is translated to Service for this Pod only.
	Addr netip.Addr
	// Sources are endpoints whose connections to the Pod appear to come from Addr. Policies still
	// see their real addresses, because the source is translated after the filter chains.
	Sources []netip.Addr
}

// MaxReplicas is the highest number that ReplicaAddr accepts.
const MaxReplicas = 255

// replicaRange is reserved by RFC 1112, so it cannot conflict with the address of a real host. Its
// addresses never leave the node.
var replicaRange = netip.MustParsePrefix("240.0.0.0/8")

// ReplicaAddr returns the nth additional address of a frontend of protocol Any. service is the
// frontend's own address, and must be in a range of at most 16 host bits. Connections to the result
// go to the endpoints of service, unless the result is configured as a frontend of its own.
func ReplicaAddr(service netip.Addr, n uint8) netip.Addr {
	b := service.As4()
	return netip.AddrFrom4([4]byte{replicaRange.Addr().As4()[0], n, b[2], b[3]})
}

// chooseByReplicaAddr maps an address from ReplicaAddr back to its Service's address, and chooses
// the frontend at that address.
func (l *layout) chooseByReplicaAddr(services netip.Prefix) []expr.Any {
	base := services.Addr().As4()
	return slices.Concat([]expr.Any{daddr(reg0)}, within(replicaRange, expr.CmpOpEq), []expr.Any{
		daddr(reg0), &expr.Bitwise{SourceRegister: reg0, DestRegister: reg0, Len: 4, Mask: []byte{0, 0, 255, 255}, Xor: []byte{base[0], base[1], 0, 0}},
		mapTo(l.allPorts), setConn(), verdictTo(expr.VerdictGoto, l.pick),
	})
}

// aliasSets computes the elements for aliases. The frontends must be up to date. If aliases
// conflict, the last one wins.
func (t *Table) aliasSets(want map[*nftables.Set]map[string][]byte, aliases []Alias) {
	for _, a := range aliases {
		front := t.frontends[Frontend{Addr: a.Service}]
		if front == nil {
			continue
		}
		if a.Addr != a.Service {
			want[t.layout.aliases][string(join(addrKey(a.Pod), addrKey(a.Addr)))] = number(front.id)
		}
		for _, source := range a.Sources {
			want[t.layout.sources][string(join(addrKey(source), addrKey(a.Pod)))] = addrKey(a.Addr)
		}
	}
}

// translateAddress sends a connection to the address in a slot, and leaves its port unchanged.
func (l *layout) translateAddress(slot expr.Any) []expr.Any {
	return []expr.Any{loadConn(reg0), slot, mapTo(l.hosts), &expr.NAT{Type: expr.NATTypeDestNAT, Family: unix.NFPROTO_IPV4, RegAddrMin: reg0}}
}

// slot returns the map, key and value of one endpoint of a frontend.
func (t *Table) slot(f Frontend, id uint32, i int, e netip.AddrPort) (set *nftables.Set, key, val []byte) {
	if f.Protocol == Any {
		return t.layout.hosts, slotKey(id, i), addrKey(e.Addr())
	}
	return t.layout.eps, slotKey(id, i), endpoint(e)
}
