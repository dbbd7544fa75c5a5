package loadbalancer

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

// Stale selects the conntrack entries to delete. The kernel would otherwise keep these entries for
// minutes, or for as long as their clients keep sending.
type Stale struct {
	Deleted []netip.Addr // deleted endpoints; selects all their connections
	UDP     []netip.Addr // endpoints that get no new traffic; selects their UDP flows
	// Current holds the current endpoints of UDP frontends. A flow to such a frontend is stale
	// unless it goes to one of these endpoints. This includes untranslated flows: they started
	// before the frontend had endpoints, and go to the host itself. If a frontend still has no
	// endpoints, its untranslated flows are kept.
	Current map[Frontend][]netip.Addr
}

// Forget deletes the stale conntrack entries and returns their number. The next packet from each
// client gets a new endpoint or is rejected. Each call scans the whole conntrack table, so callers
// should batch.
func (t *Table) Forget(s Stale) (uint, error) {
	if len(s.Deleted)+len(s.UDP)+len(s.Current) == 0 {
		return 0, nil
	}
	own, err := t.addresses()
	if err != nil {
		return 0, fmt.Errorf("list host addresses: %w", err)
	}
	k, err := t.openConntrack()
	if err != nil {
		return 0, err
	}
	defer k.Close()
	flows, err := k.flows()
	if err != nil {
		return 0, fmt.Errorf("list connections: %w", err)
	}
	n, err := k.deleteFlows(slices.DeleteFunc(flows, func(f flow) bool { return !s.matches(f, own) }))
	if err != nil {
		return n, fmt.Errorf("delete stale connections: %w", err)
	}
	return n, nil
}

// matches reports whether a flow is stale. own holds the host's addresses.
func (s *Stale) matches(f flow, own map[netip.Addr]bool) bool {
	if slices.Contains(s.Deleted, f.replySrc.Addr()) {
		return true
	}
	// The client was deleted, and an Alias had translated its address. Delete the entry so that
	// packets for the alias address reach the next Pod that uses the alias.
	client := f.client.Addr()
	seenAs := f.seenAs.Addr()
	if seenAs != client && !own[seenAs] && slices.Contains(s.Deleted, client) {
		return true
	}
	if f.protocol != UDP {
		return false
	}
	if slices.Contains(s.UDP, f.replySrc.Addr()) {
		return true
	}
	endpoints, isFrontend := s.Current[Frontend{Addr: f.origDst.Addr(), Protocol: UDP, Port: f.origDst.Port()}]
	if !isFrontend {
		endpoints, isFrontend = s.Current[Frontend{Addr: f.origDst.Addr()}]
	}
	if !isFrontend && own[f.origDst.Addr()] {
		endpoints, isFrontend = s.Current[Frontend{Protocol: UDP, Port: f.origDst.Port()}]
	}
	if f.replySrc == f.origDst { // not translated
		return isFrontend && len(endpoints) > 0
	}
	return isFrontend && !slices.Contains(endpoints, f.replySrc.Addr())
}

// A Connection has the addresses of a TCP socket. After a translation, Remote differs from the
// address of the peer.
type Connection struct{ Local, Remote netip.AddrPort }

// Connections returns the other end of each tracked TCP connection to or from one of the peers. It
// scans the whole conntrack table.
func (t *Table) Connections(peers []netip.Addr) ([]Connection, error) {
	flows, err := t.allFlows()
	if err != nil {
		return nil, err
	}

	var out []Connection
	for _, f := range flows {
		switch {
		case f.protocol != TCP:
		case slices.Contains(peers, f.replySrc.Addr()):
			out = append(out, Connection{Local: f.client, Remote: f.origDst})
		case slices.Contains(peers, f.client.Addr()):
			out = append(out, Connection{Local: f.replySrc, Remote: f.seenAs})
		}
	}
	return out, nil
}

// A Flow is a tracked connection. Client and Server are the real addresses of its ends.
type Flow struct {
	Protocol       Protocol
	Client, Server netip.AddrPort
	Dialed         netip.AddrPort // the Server as the client sees it
	SeenAs         netip.AddrPort // the Client as the server sees it
}

// Flows returns the UDP flows and the accepted TCP connections from or to one of the addresses. The kernel
// tracks a closed connection for up to two minutes. Flows scans the whole conntrack table.
func (t *Table) Flows(addrs []netip.Addr) ([]Flow, error) {
	flows, err := t.allFlows()
	if err != nil {
		return nil, err
	}

	var out []Flow
	for _, f := range flows {
		accepted := f.protocol == TCP && f.assured
		if !accepted && f.protocol != UDP {
			continue
		}
		if slices.Contains(addrs, f.client.Addr()) || slices.Contains(addrs, f.replySrc.Addr()) {
			out = append(out, Flow{Protocol: f.protocol, Client: f.client, Server: f.replySrc, Dialed: f.origDst, SeenAs: f.seenAs})
		}
	}
	return out, nil
}

func (t *Table) allFlows() ([]flow, error) {
	k, err := t.openConntrack()
	if err != nil {
		return nil, err
	}
	defer k.Close()

	flows, err := k.flows()
	if err != nil {
		return nil, fmt.Errorf("list connections: %w", err)
	}
	return flows, nil
}

// addresses returns the host's addresses. Node ports are served on all of them.
func (t *Table) addresses() (map[netip.Addr]bool, error) {
	h, err := netlink.NewHandleAt(t.namespace(), unix.NETLINK_ROUTE)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	list, err := h.AddrList(nil, netlink.FAMILY_V4)
	out := map[netip.Addr]bool{}
	for _, a := range list {
		if addr, ok := netip.AddrFromSlice(a.IP.To4()); ok {
			out[addr] = true
		}
	}
	return out, err
}

func (t *Table) namespace() netns.NsHandle {
	if t.ns > 0 {
		return netns.NsHandle(t.ns)
	}
	return netns.None()
}

// conntrackConn is a netlink connection to the kernel's connection tracker.
type conntrackConn struct{ *nl.NetlinkSocket }

func (t *Table) openConntrack() (conntrackConn, error) {
	socket, err := nl.GetNetlinkSocketAt(t.namespace(), netns.None(), unix.NETLINK_NETFILTER)
	if err != nil {
		return conntrackConn{}, fmt.Errorf("open conntrack: %w", err)
	}
	return conntrackConn{socket}, nil
}

// flow is a conntrack entry.
type flow struct {
	protocol   Protocol
	origDst    netip.AddrPort // original destination
	replySrc   netip.AddrPort // endpoint that replies
	replyTuple []byte         // reply tuple, in the kernel's encoding
	client     netip.AddrPort
	seenAs     netip.AddrPort // the client's address after source NAT
	assured    bool           // for TCP, the handshake has completed
}

// isAssured reports whether a conntrack status has the bit IPS_ASSURED.
func isAssured(status []byte) bool {
	const assured = 1 << 2
	return len(status) == 4 && binary.BigEndian.Uint32(status)&assured != 0
}

// flows returns all IPv4 conntrack entries.
func (k conntrackConn) flows() ([]flow, error) {
	list, err := k.call(nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP)
	var out []flow
	for _, b := range list {
		if len(b) < nl.SizeofNfgenmsg {
			continue
		}
		b = b[nl.SizeofNfgenmsg:]
		reply := nestedAttr(b, nl.CTA_TUPLE_REPLY)
		protocol := nestedAttr(reply, nl.CTA_TUPLE_PROTO, nl.CTA_PROTO_NUM)
		from := tupleAddr(reply, nl.CTA_IP_V4_SRC, nl.CTA_PROTO_SRC_PORT)
		if len(protocol) == 1 && from.IsValid() {
			request := nestedAttr(b, nl.CTA_TUPLE_ORIG)
			out = append(out, flow{
				protocol: Protocol(protocol[0]), origDst: tupleAddr(request, nl.CTA_IP_V4_DST, nl.CTA_PROTO_DST_PORT), replySrc: from, replyTuple: reply,
				client: tupleAddr(request, nl.CTA_IP_V4_SRC, nl.CTA_PROTO_SRC_PORT), seenAs: tupleAddr(reply, nl.CTA_IP_V4_DST, nl.CTA_PROTO_DST_PORT),
				assured: isAssured(nestedAttr(b, nl.CTA_STATUS)),
			})
		}
	}
	return out, err
}

// tupleAddr returns the source or destination of a tuple. The port is 0 for protocols without
// ports.
func tupleAddr(tuple []byte, addr, port uint16) netip.AddrPort {
	a, ok := netip.AddrFromSlice(nestedAttr(tuple, nl.CTA_TUPLE_IP, addr))
	if !ok {
		return netip.AddrPort{}
	}
	p := nestedAttr(tuple, nl.CTA_TUPLE_PROTO, port)
	if len(p) != 2 {
		p = []byte{0, 0}
	}
	return netip.AddrPortFrom(a, binary.BigEndian.Uint16(p))
}

// deleteFlows deletes entries by their reply tuples. Deleting by original tuple is unsafe, because
// a client may have reused its port since the entries were listed. The new connection then has the
// same original tuple, and only the endpoint in its reply tuple differs.
func (k conntrackConn) deleteFlows(list []flow) (uint, error) {
	deleted := uint(0)
	var errs []error
	for _, f := range list {
		_, err := k.call(nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK, nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_REPLY, f.replyTuple))
		if err == nil {
			deleted++
		} else if !errors.Is(err, unix.ENOENT) {
			errs = append(errs, err)
		}
	}
	return deleted, errors.Join(errs...)
}

func (k conntrackConn) call(msgType, flags int, attrs ...nl.NetlinkRequestData) ([][]byte, error) {
	req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|msgType, flags)
	req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_NETFILTER: {Socket: k.NetlinkSocket}}
	req.AddData(&nl.Nfgenmsg{NfgenFamily: unix.AF_INET, Version: nl.NFNETLINK_V0})
	for _, attr := range attrs {
		req.AddData(attr)
	}
	return req.Execute(unix.NETLINK_NETFILTER, 0)
}

// nestedAttr returns the nested netlink attribute at path, or nil if there is none.
func nestedAttr(b []byte, path ...uint16) []byte {
	for _, kind := range path {
		list, err := nl.ParseRouteAttr(b)
		if err != nil {
			return nil
		}
		b = nil
		for _, a := range list {
			if a.Attr.Type&^unix.NLA_F_NESTED == kind {
				b = a.Value
			}
		}
	}
	return b
}
