package loadbalancer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/xt"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// A frontend with Service.Hold puts each SYN into a netfilter queue, from the chain that would pick
// its endpoint. Releasing the packet makes the kernel run the NAT hook again. The connection
// is therefore translated and filtered like any other. If nothing reads the queue or it is full,
// the kernel drops the SYN and the client retransmits it.

const (
	queueNumber = 0x5a53
	// maxHeld limits the held connections of one frontend, and maxQueued those of all.
	maxHeld   = 1000
	maxQueued = 10_000
	// holdTimeout is how long a SYN is kept. Linux clients give up at about the same time.
	holdTimeout = 2 * time.Minute
)

// Constants from linux/netfilter/nfnetlink_queue.h and linux/netfilter.h.
const (
	queuePacket  = unix.NFNL_SUBSYS_QUEUE << 8
	queueVerdict = unix.NFNL_SUBSYS_QUEUE<<8 | 1
	queueConfig  = unix.NFNL_SUBSYS_QUEUE<<8 | 2

	attrPacketHeader, attrVerdictHeader, attrPayload = 1, 2, 10
	attrCommand, attrParams, attrMaxLength           = 1, 2, 3

	commandBind, copyPacket    = 1, 2
	verdictDrop, verdictRepeat = 0, 4
)

// holdState is the part of a Table that holds connections. Table.mu guards it.
type holdState struct {
	probed    bool
	statement expr.Any      // queues a packet; nil if the kernel has no such statement
	conn      *netlink.Conn // nil unless Hold is running
	packets   map[Frontend]map[connectionID]heldPacket
}

type connectionID struct{ src, dst netip.AddrPort }

type heldPacket struct {
	id uint32
	at time.Time
}

// queueStatement returns the statement that queues a packet, or nil if the kernel has none.
func (t *Table) queueStatement() (expr.Any, error) {
	if t.hold.probed {
		return t.hold.statement, nil
	}
	info := xt.Unknown(append(binary.NativeEndian.AppendUint16(nil, queueNumber), make([]byte, 6)...)) // struct xt_NFQ_info
	for _, statement := range []expr.Any{&expr.Queue{Num: queueNumber}, &expr.Target{Name: "NFQUEUE", Info: &info}} {
		c, err := nftables.New(nftables.WithNetNSFd(t.ns)) // t.conn may have a batch in progress
		if err != nil {
			return nil, fmt.Errorf("open nftables: %w", err)
		}
		supported, err := supports(c, statement)
		if err != nil {
			return nil, err
		}
		if supported {
			t.hold.statement = statement
			break
		}
	}
	t.hold.probed = true
	return t.hold.statement, nil
}

// holdCount returns the slot count of a frontend with Service.Hold. It adds the chain on first use.
func (t *Table) holdCount() (uint32, error) {
	statement, err := t.queueStatement()
	l := t.layout
	switch {
	case statement == nil:
		return countSilent, err // the client's retransmission may find an endpoint
	case l.chains[countHold] != nil:
		return countHold, nil
	}
	chain := t.conn.AddChain(&nftables.Chain{Table: l.table, Name: "hold"})
	l.chains[countHold] = chain
	l.rule(t.conn, chain, clearScratch()...)
	l.ruleIf(t.conn, chain, isSYN(), statement)
	l.rule(t.conn, chain, verdictTo(expr.VerdictGoto, l.refuse))
	element := nftables.SetElement{Key: number(countHold), VerdictData: &expr.Verdict{Kind: expr.VerdictGoto, Chain: chain.Name}}
	return countHold, t.conn.SetAddElements(l.dispatch, []nftables.SetElement{element})
}

// Hold keeps the connections to frontends with Service.Hold waiting, until ctx is canceled. It calls
// held with the frontend and the destination port of each one, and again for each retransmission.
func (t *Table) Hold(ctx context.Context, held func(f Frontend, port uint16)) error {
	conn, err := t.openQueue()
	if err != nil {
		return fmt.Errorf("hold connections: %w", err)
	}
	defer func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.hold.conn = nil
		t.hold.packets = nil
		_ = conn.Close() // the kernel drops the remaining packets
	}()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	for {
		messages, err := conn.Receive()
		switch {
		case ctx.Err() != nil:
			return nil
		case errors.Is(err, os.ErrDeadlineExceeded):
			t.expireHeld()
		case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ENOBUFS): // the kernel has dropped a packet
		case err != nil:
			return fmt.Errorf("read held connections: %w", err)
		}
		for _, m := range messages {
			if m.Header.Type != queuePacket || len(m.Data) < 4 {
				continue
			}
			header := nestedAttr(m.Data[4:], attrPacketHeader)
			if len(header) < 4 {
				continue
			}
			c := parseConnection(nestedAttr(m.Data[4:], attrPayload))
			if f, ok := t.holdPacket(binary.BigEndian.Uint32(header), c); ok {
				held(f, c.dst.Port())
			}
		}
	}
}

func (t *Table) openQueue() (*netlink.Conn, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	statement, err := t.queueStatement()
	if err != nil {
		return nil, err
	}
	if statement == nil {
		return nil, errors.New("the kernel lacks the module nft_queue")
	}
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: t.ns})
	if err != nil {
		return nil, err
	}
	const headerBytes = 64 // the longest IP header, and the ports
	bind, err := queueMessage(queueConfig, netlink.Acknowledge,
		netlink.Attribute{Type: attrCommand, Data: []byte{commandBind, 0, 0, unix.AF_INET}},
		netlink.Attribute{Type: attrParams, Data: append(binary.BigEndian.AppendUint32(nil, headerBytes), copyPacket)},
		netlink.Attribute{Type: attrMaxLength, Data: binary.BigEndian.AppendUint32(nil, maxQueued)})
	if err == nil {
		_, err = conn.Execute(bind)
	}
	if err = errors.Join(err, conn.SetReadBuffer(socketBuffer)); err != nil {
		return nil, errors.Join(fmt.Errorf("bind netfilter queue %d: %w", queueNumber, err), conn.Close())
	}
	t.hold.conn = conn
	t.hold.packets = map[Frontend]map[connectionID]heldPacket{}
	return conn, nil
}

func queueMessage(kind netlink.HeaderType, flags netlink.HeaderFlags, attrs ...netlink.Attribute) (netlink.Message, error) {
	data, err := netlink.MarshalAttributes(attrs)
	header := binary.BigEndian.AppendUint16([]byte{unix.AF_UNSPEC, unix.NFNETLINK_V0}, queueNumber)
	return netlink.Message{Header: netlink.Header{Type: kind, Flags: netlink.Request | flags}, Data: append(header, data...)}, err
}

// parseConnection returns the addresses of a TCP packet, or zero values if it is truncated.
func parseConnection(packet []byte) connectionID {
	if len(packet) < 20 {
		return connectionID{}
	}
	ports := packet[min(len(packet), 4*int(packet[0]&0x0f)):]
	if len(ports) < 4 {
		return connectionID{}
	}
	return connectionID{
		src: netip.AddrPortFrom(netip.AddrFrom4([4]byte(packet[12:])), binary.BigEndian.Uint16(ports)),
		dst: netip.AddrPortFrom(netip.AddrFrom4([4]byte(packet[16:])), binary.BigEndian.Uint16(ports[2:])),
	}
}

// holdPacket takes over a queued packet. ok is false if its frontend no longer holds connections.
func (t *Table) holdPacket(id uint32, c connectionID) (f Frontend, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f, found := t.frontendOf(c)
	switch {
	case !found || !t.inSync: // repeating the hook might queue it again
		t.verdict(id, verdictDrop)
		return f, false
	case !t.holds(f, c):
		t.verdict(id, verdictRepeat)
		return f, false
	}
	if len(t.hold.packets) == 0 {
		_ = t.hold.conn.SetReadDeadline(time.Now().Add(holdTimeout)) // fails only if the socket is closed
	}
	if t.hold.packets[f] == nil {
		t.hold.packets[f] = map[connectionID]heldPacket{}
	}
	if earlier, retransmitted := t.hold.packets[f][c]; retransmitted {
		t.verdict(earlier.id, verdictDrop)
	} else if len(t.hold.packets[f]) >= maxHeld {
		t.verdict(id, verdictDrop)
		return f, true
	}
	t.hold.packets[f][c] = heldPacket{id, time.Now()}
	return f, true
}

// holds reports whether a connection to a frontend must wait.
func (t *Table) holds(f Frontend, c connectionID) bool {
	front := t.frontends[f]
	if front == nil {
		return false
	}
	return front.service.Hold || t.cfg.Closures.Pauses(f, c.src.Addr())
}

// frontendOf finds the frontend of a TCP connection in the same order as the chain "choose".
func (t *Table) frontendOf(c connectionID) (Frontend, bool) {
	dst := c.dst.Addr()
	if !dst.IsValid() {
		return Frontend{}, false
	}
	candidates := []Frontend{{Addr: dst, Protocol: TCP, Port: c.dst.Port()}, {Addr: dst}}
	if replicaRange.Contains(dst) {
		base := t.cfg.Services.Addr().As4()
		b := dst.As4()
		candidates = append(candidates, Frontend{Addr: netip.AddrFrom4([4]byte{base[0], base[1], b[2], b[3]})})
	}
	for _, a := range t.cfg.Aliases {
		if a.Pod == c.src.Addr() && a.Addr == dst {
			candidates = append(candidates, Frontend{Addr: a.Service})
		}
	}
	if service, ok := t.cfg.Subnets.Host[dst]; ok {
		candidates = append(candidates, Frontend{Addr: service})
	}
	for _, f := range append(candidates, Frontend{Protocol: TCP, Port: c.dst.Port()}) {
		if t.frontends[f] != nil {
			return f, true
		}
	}
	return Frontend{}, false
}

// releaseHeld releases the packets of frontends that no longer hold connections. The caller holds
// mu, and has just written the table.
func (t *Table) releaseHeld() {
	for f, packets := range t.hold.packets {
		for c, p := range packets {
			if !t.holds(f, c) {
				t.verdict(p.id, verdictRepeat)
				delete(packets, c)
			}
		}
		if len(packets) == 0 {
			delete(t.hold.packets, f)
		}
	}
}

// expireHeld drops the packets that have been held for holdTimeout.
func (t *Table) expireHeld() {
	t.mu.Lock()
	defer t.mu.Unlock()
	var next time.Time
	for f, packets := range t.hold.packets {
		for c, p := range packets {
			if time.Since(p.at) >= holdTimeout {
				t.verdict(p.id, verdictDrop)
				delete(packets, c)
			}
		}
		if len(packets) == 0 {
			delete(t.hold.packets, f)
		} else {
			next = time.Now().Add(holdTimeout / 10)
		}
	}
	_ = t.hold.conn.SetReadDeadline(next) // fails only if the socket is closed
}

// verdict returns a packet to the kernel. If that fails, the client retransmits it.
func (t *Table) verdict(id, verdict uint32) {
	header := binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(nil, verdict), id)
	if m, err := queueMessage(queueVerdict, 0, netlink.Attribute{Type: attrVerdictHeader, Data: header}); err == nil {
		_, _ = t.hold.conn.Send(m)
	}
}
