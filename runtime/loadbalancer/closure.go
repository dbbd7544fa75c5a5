package loadbalancer

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// Closures separate groups of Pods from everything else, in addition to the Policy.
type Closures struct {
	// Closed lists, for a local Pod, the only addresses with which it may exchange packets, besides
	// the resolver. Unlike a Policy, it also applies to the host and to established connections.
	// The Pod's other packets are rejected. Packets to it are dropped, so that clients retransmit.
	Closed map[netip.Addr][]netip.Addr
	// Paused lists frontends that behave as with Service.Hold, except for the given local Pods. A
	// closed Pod can use only the frontends that list it.
	Paused map[Frontend][]netip.Addr
}

// Pauses reports whether new connections from a client to a frontend must wait.
func (c Closures) Pauses(f Frontend, client netip.Addr) bool {
	exempt, paused := c.Paused[f]
	return paused && !slices.Contains(exempt, client)
}

func (c Closures) validate() error {
	var all []netip.Addr
	for pod, peers := range c.Closed {
		all = append(all, pod)
		all = append(all, peers...)
	}
	for _, exempt := range c.Paused {
		all = append(all, exempt...)
	}

	for _, addr := range all {
		if !addr.Is4() {
			return notIPv4("Pod", addr)
		}
	}
	return nil
}

// closureRules adds the rules for Closures.Closed, which must precede all rules that accept or
// redirect a packet. They run between the translations of destination and source, where packets in
// both directions have the Pods' real addresses.
func (l *layout) closureRules(c *nftables.Conn, cfg Config) {
	l.rule(c, l.replies, saddr(reg0), inSet(l.closed), verdictTo(expr.VerdictJump, l.closedOut))
	for _, chain := range []*nftables.Chain{l.forward, l.output} {
		l.rule(c, chain, daddr(reg0), inSet(l.closed), verdictTo(expr.VerdictJump, l.closedIn))
	}

	if cfg.Resolver.IsValid() {
		l.rule(c, l.closedOut, daddr(reg0), equal(addrKey(cfg.Resolver)...), returnVerdict())
		l.rule(c, l.closedIn, saddr(reg0), equal(addrKey(cfg.Resolver)...), returnVerdict())
	}

	l.rule(c, l.closedOut, saddr(reg0), daddr(reg1), inSet(l.members), returnVerdict())
	l.rule(c, l.closedOut, verdictTo(expr.VerdictGoto, l.refuse))

	// Rejections and reports of the path MTU must reach the Pod. They deliver no data.
	const rst, destinationUnreachable = 0x04, 3
	headerByte := func(offset uint32) expr.Any {
		return &expr.Payload{DestRegister: reg0, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: 1}
	}
	l.rule(c, l.closedIn, daddr(reg0), saddr(reg1), inSet(l.members), returnVerdict())
	l.rule(c, l.closedIn, l4proto(reg0), equal(byte(TCP)), headerByte(13), mask(1, []byte{rst}), equal(rst), returnVerdict())
	l.rule(c, l.closedIn, l4proto(reg0), equal(unix.IPPROTO_ICMP), headerByte(0), equal(destinationUnreachable), returnVerdict())
	l.rule(c, l.closedIn, drop())
}

// pauseRules adds the rules for Closures.Paused, which override the slot count of a frontend. The first
// one keeps a closed Pod from waiting for, and waking, a workload that it cannot reach.
func (l *layout) pauseRules(c *nftables.Conn) {
	l.rule(c, l.pick, saddr(reg0), inSet(l.closed), loadConn(reg0), saddr(reg1), notIn(l.exempt), verdictTo(expr.VerdictGoto, l.refuse))
	l.rule(c, l.pick, loadConn(reg0), saddr(reg1), notIn(l.exempt), loadConn(reg0), mapTo(l.paused), setScratch())
}

// closureSets computes the elements for closures. The frontends must be up to date.
func (t *Table) closureSets(want map[*nftables.Set]map[string][]byte, closures Closures) error {
	l := t.layout
	for pod, peers := range closures.Closed {
		want[l.closed][string(addrKey(pod))] = nil
		for _, peer := range peers {
			want[l.members][string(join(addrKey(pod), addrKey(peer)))] = nil
		}
	}

	for f, exempt := range closures.Paused {
		front := t.frontends[f]
		if front == nil {
			continue
		}

		count, err := t.holdCount()
		if err != nil {
			return err
		}
		want[l.paused][string(number(front.id))] = number(count)
		for _, pod := range exempt {
			want[l.exempt][string(join(number(front.id), addrKey(pod)))] = nil
		}
	}
	return nil
}

// ClosedPods reads the keys of Closures.Closed from the kernel. An earlier process may have written them.
func (t *Table) ClosedPods() ([]netip.Addr, error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	set := newLayout().closed
	_, err := t.conn.GetSetByName(set.Table, set.Name)
	if isNotExist(err) {
		return nil, nil
	}

	elements, err := t.conn.GetSetElements(set)
	if err != nil {
		return nil, fmt.Errorf("read set %s: %w", set.Name, err)
	}

	var out []netip.Addr
	for _, e := range elements {
		if addr, ok := netip.AddrFromSlice(e.Key); ok {
			out = append(out, addr)
		}
	}
	return out, nil
}
