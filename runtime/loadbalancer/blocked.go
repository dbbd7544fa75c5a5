package loadbalancer

import (
	"encoding/binary"
	"fmt"
	"net/netip"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// maxBlocked is the number of counters from which TakeBlocked reports that some may be missing. The set
// holds twice as many, because it keeps growing while it is read.
const maxBlocked = 2048

var multicastRange = netip.MustParsePrefix("224.0.0.0/4")

// Blocked counts the TCP connections or UDP datagrams of a fully closed Pod that were rejected.
type Blocked struct {
	Pod      netip.Addr
	Protocol Protocol
	To       netip.AddrPort // the endpoint if the Pod may use the frontend, and otherwise as dialed
	Count    int64
}

// blockedState is what TakeBlocked has reported. Table.mu guards it.
type blockedState struct {
	taken map[string]uint64 // by key
	lost  bool              // the table has been replaced since the last call
}

// blockRules fills the chain that counts and rejects a closed Pod's packet. It does not count replies, nor
// multicast and broadcast, which reach no server from an open Pod either.
func (l *layout) blockRules(c *nftables.Conn) {
	count := append(hasPorts(), direction(), equal(fromClient), daddr(reg0), notEqual(255, 255, 255, 255), daddr(reg0))
	count = append(count, within(multicastRange, expr.CmpOpNeq)...)
	count = append(count, saddr(reg0), daddr(reg1), l4proto(reg2), dport(reg3), &expr.Dynset{
		SrcRegKey: reg0, SetName: l.blocked.Name, SetID: l.blocked.ID, Operation: unix.NFT_DYNSET_OP_ADD, Exprs: []expr.Any{&expr.Counter{}},
	})

	l.rule(c, l.block, count...)
	l.rule(c, l.block, verdictTo(expr.VerdictGoto, l.refuse)) // a separate rule, because a full set ends the first
}

// TakeBlocked returns the attempts since the last call. complete is false if some may be missing. It frees
// the counters of Pods that are no longer fully closed.
func (t *Table) TakeBlocked() (attempts []Blocked, complete bool, _ error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.layout == nil {
		return nil, false, nil
	}

	set := t.layout.blocked
	elements, err := t.conn.GetSetElements(set)
	if err != nil {
		return nil, false, fmt.Errorf("read set %s: %w", set.Name, err)
	}
	totals := map[string]uint64{} // a dump can contain duplicates
	for _, e := range elements {
		if e.Counter != nil && len(e.Key) == blockedKeyBytes {
			totals[string(e.Key)] = e.Counter.Packets
		}
	}
	complete = !t.blocked.lost && len(totals) < maxBlocked

	unused := &batch{conn: t.conn, del: map[*nftables.Set][]nftables.SetElement{}}
	for key, total := range totals {
		b := blockedOf([blockedKeyBytes]byte([]byte(key)))
		b.Count = int64(total - t.blocked.taken[key])
		if b.Count < 0 { // another program has reset the counter
			complete = false
		}
		if b.Count > 0 {
			attempts = append(attempts, b)
		}
		if !t.cfg.Closures.FullyCloses(b.Pod) {
			unused.delete(set, []byte(key), nil)
			delete(totals, key)
		}
	}
	if err := unused.flush(); err != nil {
		return nil, false, fmt.Errorf("update set %s: %w", set.Name, err)
	}

	t.blocked = blockedState{taken: totals}
	return attempts, complete, nil
}

// A key has the source, the destination, the protocol and the port, in four bytes each.
const blockedKeyBytes = 16

func blockedOf(key [blockedKeyBytes]byte) Blocked {
	return Blocked{
		Pod:      netip.AddrFrom4([4]byte(key[0:])),
		Protocol: Protocol(key[8]),
		To:       netip.AddrPortFrom(netip.AddrFrom4([4]byte(key[4:])), binary.BigEndian.Uint16(key[12:])),
	}
}
