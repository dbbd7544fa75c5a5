package loadbalancer

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// maxDenied limits the connections that the kernel remembers between two calls to TakeDenied.
const maxDenied = 4096

// Denied is a connection from a Pod that the class of a Watched Pod does not allow.
type Denied struct {
	Client   netip.Addr
	Protocol Protocol
	Server   netip.AddrPort
}

// deniedRules adds the rules for Policy.Watched and Policy.Lenient. They follow those that allow a packet.
func (l *layout) deniedRules(c *nftables.Conn, cfg Config) {
	watched := slices.Concat([]expr.Any{daddr(reg0), inSet(l.watched)}, sourceIn(cfg.Pods), hasPorts())
	remember := &expr.Dynset{SrcRegKey: reg0, SetName: l.denied.Name, SetID: l.denied.ID, Operation: unix.NFT_DYNSET_OP_ADD}
	l.ruleIf(c, l.allowIn, watched, saddr(reg0), daddr(reg1), l4proto(reg2), dport(reg3), remember)
	l.rule(c, l.allowIn, daddr(reg0), inSet(l.lenient), returnVerdict())
}

// TakeDenied returns the connections since the last call.
func (t *Table) TakeDenied() ([]Denied, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.layout == nil {
		return nil, nil
	}

	set := t.layout.denied
	elements, err := t.conn.GetSetElements(set)
	if err != nil {
		return nil, fmt.Errorf("read set %s: %w", set.Name, err)
	}

	var out []Denied
	taken := &batch{conn: t.conn, del: map[*nftables.Set][]nftables.SetElement{}}
	seen := map[string]bool{} // a dump can contain duplicates
	for _, e := range elements {
		if len(e.Key) != blockedKeyBytes || seen[string(e.Key)] {
			continue
		}
		seen[string(e.Key)] = true
		taken.delete(set, e.Key, nil)

		b := blockedOf([blockedKeyBytes]byte(e.Key))
		out = append(out, Denied{Client: b.Pod, Protocol: b.Protocol, Server: b.To})
	}

	if err := taken.flush(); err != nil {
		return nil, fmt.Errorf("update set %s: %w", set.Name, err)
	}
	return out, nil
}

// Allows reports whether the class lets a peer connect to a port.
func (c Class) Allows(peer netip.Addr, protocol Protocol, port uint16) bool {
	hasPeer := func(net netip.Prefix) bool { return net.Contains(peer) }
	hasPort := func(p PortRange) bool { return p.Protocol == protocol && p.First <= port && port <= p.Last }

	return slices.ContainsFunc(c.Rules, func(r Rule) bool {
		if len(r.Ports) > 0 && !slices.ContainsFunc(r.Ports, hasPort) {
			return false
		}
		return slices.Contains(r.Peers, peer) || slices.ContainsFunc(r.Nets, hasPeer)
	})
}
