package loadbalancer

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// An external client connects to one node, but its endpoint may be on another. To let the Pod see
// the client's address, the first node does not masquerade the connection. The second node
// identifies the first by the source MAC address and sends the replies back through it. Only the
// first node has the conntrack entry that translates the replies to the address that the client
// dialed.

// masqueradeExternal masquerades connections to external frontends if the replies would bypass this
// node. That happens if the endpoint's node does not send replies back through this node, or if the
// client is a node or a Pod, because the endpoint's node reaches such clients directly.
func (l *layout) masqueradeExternal(c *nftables.Conn, cfg Config) {
	masquerade := func(extra ...expr.Any) {
		rule := []expr.Any{
			loadConn(reg0), mask(4, number(markKind)), equal(number(markExternal)...),
			saddr(reg0), notIn(l.localPods), daddr(reg0), notIn(l.localPods),
		}
		l.rule(c, l.post, append(append(rule, extra...), &expr.Masq{})...)
	}
	masquerade(daddr(reg0), mask(4, []byte{255, 255, 255, 0}), notIn(l.returning))
	masquerade(saddr(reg0), inSet(l.nodes))
	masquerade(append([]expr.Any{saddr(reg0)}, within(cfg.Pods, expr.CmpOpEq)...)...)
}

// returnReplies marks each external connection with the Peer that forwarded it, and sends the
// connection's replies to that Peer.
//
// Its chain runs after NAT. If the client already has a connection to the Pod from the same port,
// through this node's own address, the kernel gives the new one another source port. A reply that
// left before NAT would keep that port, and the Peer would not recognize it.
func (l *layout) returnReplies(c *nftables.Conn, cfg Config) {
	link := &expr.Meta{Key: expr.MetaKeyIIFNAME, Register: reg0}
	incoming := []expr.Any{
		&expr.Ct{Key: expr.CtKeySTATE, Register: reg0}, mask(4, number(expr.CtStateBitNEW)), notEqual(number(0)...),
		&expr.Ct{Key: expr.CtKeySTATUS, Register: reg0}, mask(4, number(statusDNAT)), equal(number(0)...), // the Peer has chosen the endpoint
		link, notEqual([]byte(podLinkPrefix)...), daddr(reg0), inSet(l.localPods), saddr(reg0), notIn(l.nodes), saddr(reg0),
	}
	incoming = append(incoming, within(cfg.Pods, expr.CmpOpNeq)...)
	l.rule(c, l.replies, append(incoming, sourceMAC(), mapTo(l.macs), setConn())...)
	l.rule(c, l.replies, append(matchReply(link), mapTo(l.peerRoutes), &expr.Dup{RegAddr: reg0}, drop())...)
}

// matchReply matches a local Pod's reply to a client that came through a Peer, and loads the Peer's
// mark.
func matchReply(link expr.Any) []expr.Any {
	return []expr.Any{
		link, equal([]byte(podLinkPrefix)...), &expr.Ct{Key: expr.CtKeyDIRECTION, Register: reg0}, equal(1),
		loadConn(reg0), mask(4, number(markKind)), equal(number(markPeer)...), loadConn(reg0),
	}
}

// supportsDup reports whether the kernel supports the dup expression, which sends a packet to
// another node regardless of the packet's destination.
func (t *Table) supportsDup() (bool, error) {
	return supports(t.conn, &expr.Immediate{Register: reg0, Data: make([]byte, 4)}, &expr.Dup{RegAddr: reg0})
}

// supports reports whether the kernel accepts a rule. It probes with a table that it deletes in the
// same transaction.
func supports(c *nftables.Conn, rule ...expr.Any) (bool, error) {
	probe := &nftables.Table{Name: Name + "-probe", Family: nftables.TableFamilyIPv4}
	c.AddTable(probe)
	chain := c.AddChain(&nftables.Chain{Table: probe, Name: "probe"})
	c.AddRule(&nftables.Rule{Table: probe, Chain: chain, Exprs: rule})
	c.DelTable(probe)
	switch err := c.Flush(); {
	case err == nil:
		return true, nil
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.EOPNOTSUPP):
		return false, nil
	default:
		return false, fmt.Errorf("probe nftables features: %w", err)
	}
}

// ReturnsReplies reports whether this node can send replies back through Peers. It is valid after
// the first call to Set.
func (t *Table) ReturnsReplies() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.cfg.canReturnReplies
}

// peerSets computes the elements that identify the Peers and route replies to them.
func (t *Table) peerSets(want map[*nftables.Set]map[string][]byte, peers []Peer) {
	l := t.layout
	t.numberPeers(peers)
	for _, p := range peers {
		id := number(markPeer | t.peerNumbers[p.Via])
		want[l.peerRoutes][string(id)] = addrKey(p.Via)
		for _, mac := range p.MACs {
			want[l.macs][string(mac[:])] = id
			want[l.nodeMACs][string(mac[:])] = nil
		}
		for _, b := range p.Blocks {
			if b.Bits() == BlockBits {
				want[l.returning][string(addrKey(b.Masked().Addr()))] = nil
			}
		}
	}
}

// numberPeers gives each new Peer the lowest free number. The others keep theirs, because open connections are
// marked with it.
func (t *Table) numberPeers(peers []Peer) {
	numbers := map[netip.Addr]uint32{}
	used := map[uint32]bool{}
	for _, p := range peers {
		if n, known := t.peerNumbers[p.Via]; known {
			numbers[p.Via] = n
			used[n] = true
		}
	}

	next := uint32(0)
	for _, p := range peers {
		if _, known := numbers[p.Via]; known {
			continue
		}
		for used[next] {
			next++
		}
		numbers[p.Via] = next
		used[next] = true
	}
	t.peerNumbers = numbers
}

// dropNested removes the prefixes that are contained in others, because the kernel rejects
// overlapping ranges.
func dropNested(list []netip.Prefix) []netip.Prefix {
	all := map[netip.Prefix]bool{}
	for _, p := range list {
		all[p.Masked()] = true
	}
	var out []netip.Prefix
	for p := range all {
		inside := false
		for _, wider := range supernets(p) {
			inside = inside || all[wider]
		}
		if !inside {
			out = append(out, p)
		}
	}
	return out
}
