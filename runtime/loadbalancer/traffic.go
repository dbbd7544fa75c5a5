package loadbalancer

import (
	"context"
	"encoding/binary"
	"fmt"
	"net/netip"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// Traffic counts the connections to a Frontend through this node.
type Traffic struct {
	// Total counts all connections, including rejected ones, since the frontend was written. It is
	// reset when the whole table is rewritten.
	Total uint64
	// Open counts the current connections to endpoints. A UDP flow is open for as long as the
	// kernel tracks it.
	Open uint64
}

// tally summarizes all counters, and changes whenever a frontend gets a connection. It includes the
// number of table writes, because a write may reset the counters.
type tally struct{ writes, total uint64 }

// Traffic returns the counters of all frontends. The kernel counts connections whether or not
// Traffic is called. Unless all frontends are idle, a call scans the conntrack hash table, and the
// scan takes 30ms per million buckets.
func (t *Table) Traffic(ctx context.Context) (map[Frontend]Traffic, error) {
	t.mu.Lock()
	out, now, err := t.readCounters(ctx)
	services := t.cfg.Services
	idle := now == t.idleTally
	steady := now == t.lastTally
	t.lastTally = now
	t.mu.Unlock()
	if err != nil || idle {
		return out, err
	}
	// Match by original destination, because a frontend's mark changes when the table is rewritten.
	tracked, err := t.eachOpen(func(connection []byte) {
		tuple := nestedAttr(connection, nl.CTA_TUPLE_ORIG)
		to := tupleAddr(tuple, nl.CTA_IP_V4_DST, nl.CTA_PROTO_DST_PORT)
		protocol := nestedAttr(tuple, nl.CTA_TUPLE_PROTO, nl.CTA_PROTO_NUM)
		if len(protocol) != 1 {
			return
		}
		f := Frontend{Addr: to.Addr(), Protocol: Protocol(protocol[0]), Port: to.Port()}
		if _, allPorts := out[Frontend{Addr: f.Addr}]; allPorts {
			f = Frontend{Addr: f.Addr}
		}
		if _, ok := out[f]; !ok && !services.Contains(f.Addr) {
			f.Addr = netip.Addr{} // a node port
		}
		if counts, ok := out[f]; ok {
			out[f] = Traffic{Total: counts.Total, Open: counts.Open + 1}
		}
	})
	if err != nil {
		return nil, err
	}
	if tracked == 0 && steady { // a connection that was just counted may not be tracked yet
		t.mu.Lock()
		t.idleTally = now
		t.mu.Unlock()
	}
	return out, nil
}

// readCounters reads the counter of each frontend. The caller must hold mu.
func (t *Table) readCounters(ctx context.Context) (out map[Frontend]Traffic, sum tally, err error) {
	if err := ctx.Err(); err != nil {
		return nil, sum, err
	}
	if t.layout == nil {
		return nil, sum, fmt.Errorf("table %s has not been written yet", Name)
	}
	counters := map[*nftables.Set]map[string]uint64{}
	for _, set := range []*nftables.Set{t.layout.svc, t.layout.nodeport, t.layout.allPorts} {
		elements, err := t.conn.GetSetElements(set)
		if err != nil {
			return nil, sum, fmt.Errorf("read set %s: %w", set.Name, err)
		}
		counters[set] = make(map[string]uint64, len(elements))
		for _, e := range elements {
			if e.Counter != nil {
				counters[set][string(e.Key)] = e.Counter.Packets // NAT chains see only the first packet of a connection
			}
		}
	}
	out = make(map[Frontend]Traffic, len(t.frontends))
	sum.writes = t.writes
	for f, fe := range t.frontends {
		set, key := t.frontendKey(f)
		if n, counted := counters[set][string(key)]; counted && !fe.service.Uncounted {
			out[f] = Traffic{Total: n}
			sum.total += n
		}
	}
	return out, sum, nil
}

// OpenByEndpoint counts the open connections through this node's frontends by endpoint address.
// Unlike Traffic, it always walks the conntrack table.
func (t *Table) OpenByEndpoint(ctx context.Context) (map[netip.Addr]uint64, error) {
	out := map[netip.Addr]uint64{}
	_, err := t.eachOpen(func(connection []byte) {
		if addr, ok := netip.AddrFromSlice(nestedAttr(connection, nl.CTA_TUPLE_REPLY, nl.CTA_TUPLE_IP, nl.CTA_IP_V4_SRC)); ok {
			out[addr]++
		}
	})
	if err != nil {
		return nil, err
	}
	return out, ctx.Err()
}

// The first and last of the kernel's TCP states in which at least one side may still send.
const (
	tcpEstablished = 3
	tcpCloseWait   = 5
)

// eachOpen calls visit with the raw conntrack entry of each open, marked connection. It returns the
// number of marked connections, open or not.
func (t *Table) eachOpen(visit func(connection []byte)) (tracked int, err error) {
	k, err := t.openConntrack()
	if err != nil {
		return 0, err
	}
	defer k.Close()
	number := func(kind int, n uint32) nl.NetlinkRequestData {
		return nl.NewRtAttr(kind, binary.BigEndian.AppendUint32(nil, n))
	}
	// The kernel filters out unmarked connections.
	list, err := k.call(nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP, number(nl.CTA_MARK, markPreserve&markMasquerade&markExternal), number(ctaMarkMask, markKind&^(markPreserve^markMasquerade|markPreserve^markExternal)))
	if err != nil {
		return 0, fmt.Errorf("list connections: %w", err)
	}
	for _, b := range list {
		if len(b) < nl.SizeofNfgenmsg {
			continue
		}
		b = b[nl.SizeofNfgenmsg:]
		mark := nestedAttr(b, nl.CTA_MARK)
		if len(mark) != 4 || binary.BigEndian.Uint32(mark)&markKind == markPeer { // the Peer counts it
			continue
		}
		state := nestedAttr(b, nl.CTA_PROTOINFO, nl.CTA_PROTOINFO_TCP, nl.CTA_PROTOINFO_TCP_STATE)
		if len(state) == 0 || state[0] >= tcpEstablished && state[0] <= tcpCloseWait {
			visit(b)
		}
	}
	return len(list), nil
}

// ctaMarkMask is CTA_MARK_MASK from linux/netfilter/nfnetlink_conntrack.h.
const ctaMarkMask = 21
