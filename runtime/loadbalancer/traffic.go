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

// Traffic is what has come to a Frontend through this machine.
type Traffic struct {
	// Begun counts connections, refused ones as well, since the frontend was written. It
	// starts anew when the whole table is written.
	Begun uint64
	// Open counts those that an endpoint has now. One of UDP is open for as long as the
	// kernel remembers it.
	Open uint64
}

// A tally changes with each connection that comes to a frontend. Counters may start anew when the
// table is written.
type tally struct{ writes, begun uint64 }

// Traffic tells it of all frontends. The kernel counts in any case. To ask costs a walk through
// its hash table of connections, 30 ms for each million buckets, unless no frontend is in use.
func (t *Table) Traffic(ctx context.Context) (map[Frontend]Traffic, error) {
	t.mu.Lock()
	out, now, err := t.begun(ctx)
	services := t.cfg.Services
	unused, steady := now == t.unused, now == t.looked
	t.looked = now
	t.mu.Unlock()
	if err != nil || unused {
		return out, err
	}
	// By what their clients have dialled: a frontend has another mark once the whole table was written.
	tracked, err := t.eachOpen(func(connection []byte) {
		tuple := inner(connection, nl.CTA_TUPLE_ORIG)
		to, protocol := endOf(tuple, nl.CTA_IP_V4_DST, nl.CTA_PROTO_DST_PORT), inner(tuple, nl.CTA_TUPLE_PROTO, nl.CTA_PROTO_NUM)
		if len(protocol) != 1 {
			return
		}
		f := Frontend{Addr: to.Addr(), Protocol: Protocol(protocol[0]), Port: to.Port()}
		if _, all := out[Frontend{Addr: f.Addr}]; all {
			f = Frontend{Addr: f.Addr}
		}
		if _, there := out[f]; !there && !services.Contains(f.Addr) {
			f.Addr = netip.Addr{} // a node port
		}
		if one, there := out[f]; there {
			out[f] = Traffic{Begun: one.Begun, Open: one.Open + 1}
		}
	})
	if err != nil {
		return nil, err
	}
	if tracked == 0 && steady { // one that was counted a moment ago may not be tracked yet
		t.mu.Lock()
		t.unused = now
		t.mu.Unlock()
	}
	return out, nil
}

// begun reads the counter of each frontend. The caller holds mu.
func (t *Table) begun(ctx context.Context) (out map[Frontend]Traffic, sum tally, err error) {
	if err := ctx.Err(); err != nil {
		return nil, sum, err
	}
	if t.layout == nil {
		return nil, sum, fmt.Errorf("the table %s was not written yet", Name)
	}
	begun := map[*nftables.Set]map[string]uint64{}
	for _, set := range []*nftables.Set{t.layout.svc, t.layout.nodeport, t.layout.allPorts} {
		elements, err := t.conn.GetSetElements(set)
		if err != nil {
			return nil, sum, fmt.Errorf("read the set %s: %w", set.Name, err)
		}
		begun[set] = make(map[string]uint64, len(elements))
		for _, e := range elements {
			if e.Counter != nil {
				begun[set][string(e.Key)] = e.Counter.Packets // the first of each connection
			}
		}
	}
	out, sum.writes = make(map[Frontend]Traffic, len(t.fronts)), t.writes
	for f, have := range t.fronts {
		set, key := t.keyOf(f)
		if n, counted := begun[set][string(key)]; counted && !have.is.Uncounted {
			out[f] = Traffic{Begun: n}
			sum.begun += n
		}
	}
	return out, sum, nil
}

// OpenByEndpoint counts the open connections that have come to any frontend through this
// machine, by the address of the endpoint that has them. It always takes the walk that Traffic may.
func (t *Table) OpenByEndpoint(ctx context.Context) (map[netip.Addr]uint64, error) {
	out := map[netip.Addr]uint64{}
	_, err := t.eachOpen(func(connection []byte) {
		if addr, ok := netip.AddrFromSlice(inner(connection, nl.CTA_TUPLE_REPLY, nl.CTA_TUPLE_IP, nl.CTA_IP_V4_SRC)); ok {
			out[addr]++
		}
	})
	if err != nil {
		return nil, err
	}
	return out, ctx.Err()
}

// The states of a connection of TCP, as the kernel numbers them, in which an end of it may
// still send.
const (
	tcpEstablished = 3
	tcpCloseWait   = 5
)

// eachOpen shows the open connections that bear a mark, as the kernel writes them. It returns
// how many bear one, open or not.
func (t *Table) eachOpen(visit func(connection []byte)) (tracked int, err error) {
	k, err := t.tracker()
	if err != nil {
		return 0, err
	}
	defer k.Close()
	number := func(kind int, n uint32) nl.NetlinkRequestData {
		return nl.NewRtAttr(kind, binary.BigEndian.AppendUint32(nil, n))
	}
	// The kernel leaves out what bears no kind of mark.
	list, err := k.call(nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP, number(nl.CTA_MARK, markKept&markMasked&markOutside), number(ctaMarkMask, markKind&^(markKept^markMasked|markKept^markOutside)))
	if err != nil {
		return 0, fmt.Errorf("list connections: %w", err)
	}
	for _, b := range list {
		if len(b) < nl.SizeofNfgenmsg {
			continue
		}
		b = b[nl.SizeofNfgenmsg:]
		mark := inner(b, nl.CTA_MARK)
		if len(mark) != 4 || binary.BigEndian.Uint32(mark)&markKind == markPeer { // the Peer counts it
			continue
		}
		state := inner(b, nl.CTA_PROTOINFO, nl.CTA_PROTOINFO_TCP, nl.CTA_PROTOINFO_TCP_STATE)
		if len(state) == 0 || state[0] >= tcpEstablished && state[0] <= tcpCloseWait {
			visit(b)
		}
	}
	return len(list), nil
}

// ctaMarkMask is CTA_MARK_MASK of linux/netfilter/nfnetlink_conntrack.h.
const ctaMarkMask = 21
