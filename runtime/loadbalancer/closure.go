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
	// Outgoing lists the Pods in Closed that may also start connections to any address, and receive
	// the replies.
	Outgoing []netip.Addr
	// Paused lists frontends that behave as with Service.Hold, except for the given local Pods. A
	// fully closed Pod can use only the frontends that list it.
	Paused map[Frontend][]netip.Addr
	// Accepted lists Paused frontends. The relay accepts the host's TCP connections to them, and those of
	// the given local Pods, so that these clients do not time out while they wait.
	Accepted map[Frontend][]netip.Addr
}

// Pauses reports whether new connections from a client to a frontend must wait.
func (c Closures) Pauses(f Frontend, client netip.Addr) bool {
	exempt, paused := c.Paused[f]
	return paused && !slices.Contains(exempt, client)
}

// FullyCloses reports whether a Pod is closed in both directions.
func (c Closures) FullyCloses(pod netip.Addr) bool {
	_, closed := c.Closed[pod]
	return closed && !slices.Contains(c.Outgoing, pod)
}

func (c Closures) validate() error {
	all := slices.Clone(c.Outgoing)
	for pod, peers := range c.Closed {
		all = append(all, pod)
		all = append(all, peers...)
	}
	for _, exempt := range c.Paused {
		all = append(all, exempt...)
	}
	for _, clients := range c.Accepted {
		all = append(all, clients...)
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
	l.outgoingRules(c)
	l.rule(c, l.closedOut, verdictTo(expr.VerdictGoto, l.block))
	l.blockRules(c)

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

// The directions of a packet in its tracked connection.
const (
	fromClient = 0
	fromServer = 1
)

func direction() expr.Any { return &expr.Ct{Key: expr.CtKeyDIRECTION, Register: reg0} }

// outgoingRules adds the rules for Closures.Outgoing. They test the direction and not the state, because
// an established incoming connection must stay blocked.
func (l *layout) outgoingRules(c *nftables.Conn) {
	l.rule(c, l.closedOut, saddr(reg0), inSet(l.outgoing), direction(), equal(fromClient), returnVerdict())
	l.rule(c, l.closedIn, daddr(reg0), inSet(l.outgoing), direction(), equal(fromServer), returnVerdict())

	// A late retransmission has no direction. Rejecting it would reset a working connection.
	state := &expr.Ct{Key: expr.CtKeySTATE, Register: reg0}
	l.rule(c, l.closedOut, saddr(reg0), inSet(l.outgoing), state, mask(4, number(expr.CtStateBitINVALID)), notEqual(number(0)...), drop())
}

// pauseRules adds the rules for Closures.Paused, which override the slot count of a frontend. The first
// one keeps a fully closed Pod from waiting for, and waking, a workload that it cannot reach.
func (l *layout) pauseRules(c *nftables.Conn) {
	l.rule(c, l.pick, saddr(reg0), inSet(l.closed), saddr(reg0), notIn(l.outgoing),
		loadConn(reg0), saddr(reg1), notIn(l.exempt), verdictTo(expr.VerdictGoto, l.block))
	l.rule(c, l.pick, loadConn(reg0), inSet(l.accepting), verdictTo(expr.VerdictJump, l.acceptHeld))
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
	for _, pod := range closures.Outgoing {
		want[l.outgoing][string(addrKey(pod))] = nil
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

		clients, accepts := closures.Accepted[f]
		if accepts {
			want[l.accepting][string(number(front.id))] = nil
		}
		for _, pod := range clients {
			want[l.accepted][string(join(number(front.id), addrKey(pod)))] = nil
		}
	}
	return nil
}

// ClosedPods reads the keys of Closures.Closed, and Closures.Outgoing, from the kernel. An earlier process
// may have written them.
func (t *Table) ClosedPods() (closed, outgoing []netip.Addr, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()

	l := newLayout()
	closed, err = t.readAddrs(l.closed)
	if err != nil {
		return nil, nil, err
	}
	outgoing, err = t.readAddrs(l.outgoing)
	return closed, outgoing, err
}

// readAddrs returns the elements of a set of addresses. The table of an older version may lack the set.
func (t *Table) readAddrs(set *nftables.Set) ([]netip.Addr, error) {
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
