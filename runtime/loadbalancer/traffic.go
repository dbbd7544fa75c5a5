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

// Traffic tells it of all frontends. The kernel counts in any case; to ask costs a look
// through its table of connections.
func (t *Table) Traffic(ctx context.Context) (map[Frontend]Traffic, error) {
	open := map[uint32]uint64{} // by the mark of their frontend
	if err := t.eachOpen(func(mark uint32, _ []byte) { open[mark]++ }); err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if t.layout == nil {
		return nil, fmt.Errorf("the table %s was not written yet", Name)
	}
	begun := map[*nftables.Set]map[string]uint64{}
	for _, set := range []*nftables.Set{t.layout.svc, t.layout.nodeport} {
		elements, err := t.conn.GetSetElements(set)
		if err != nil {
			return nil, fmt.Errorf("read the set %s: %w", set.Name, err)
		}
		begun[set] = make(map[string]uint64, len(elements))
		for _, e := range elements {
			if e.Counter != nil {
				begun[set][string(e.Key)] = e.Counter.Packets // the first of each connection
			}
		}
	}
	out := make(map[Frontend]Traffic, len(t.fronts))
	for f, have := range t.fronts {
		set, key := t.keyOf(f)
		if n, counted := begun[set][string(key)]; counted {
			out[f] = Traffic{Begun: n, Open: open[have.id]}
		}
	}
	return out, nil
}

// OpenByEndpoint counts the open connections that have come to any frontend through this
// machine, by the address of the endpoint that has them. It costs as much as Traffic.
func (t *Table) OpenByEndpoint(ctx context.Context) (map[netip.Addr]uint64, error) {
	out := map[netip.Addr]uint64{}
	err := t.eachOpen(func(mark uint32, connection []byte) {
		if mark&markKind == markPeer {
			return // the Peer counts it
		}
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

// eachOpen shows the open connections that bear a mark, as the kernel writes them.
func (t *Table) eachOpen(visit func(mark uint32, connection []byte)) error {
	k, err := t.tracker()
	if err != nil {
		return err
	}
	defer k.Close()
	number := func(kind int, n uint32) nl.NetlinkRequestData {
		return nl.NewRtAttr(kind, binary.BigEndian.AppendUint32(nil, n))
	}
	// The kernel leaves out what bears no kind of mark.
	list, err := k.call(nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP, number(nl.CTA_MARK, markKept&markMasked&markOutside), number(ctaMarkMask, markKind&^(markKept^markMasked|markKept^markOutside)))
	if err != nil {
		return fmt.Errorf("list connections: %w", err)
	}
	for _, b := range list {
		if len(b) < nl.SizeofNfgenmsg {
			continue
		}
		b = b[nl.SizeofNfgenmsg:]
		mark := inner(b, nl.CTA_MARK)
		if len(mark) != 4 {
			continue
		}
		state := inner(b, nl.CTA_PROTOINFO, nl.CTA_PROTOINFO_TCP, nl.CTA_PROTOINFO_TCP_STATE)
		if len(state) == 0 || state[0] >= tcpEstablished && state[0] <= tcpCloseWait {
			visit(binary.BigEndian.Uint32(mark), b)
		}
	}
	return nil
}

// ctaMarkMask is CTA_MARK_MASK of linux/netfilter/nfnetlink_conntrack.h.
const ctaMarkMask = 21
