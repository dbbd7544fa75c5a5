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

// Stale says which connections the kernel is to forget: it would go on with them for
// minutes, or as long as their clients say something.
type Stale struct {
	Gone []netip.Addr // endpoints that are: all of theirs
	UDP  []netip.Addr // endpoints that are not sent anything more: those by UDP
	// Led says to whom frontends of UDP lead. What goes elsewhere is stale, which
	// includes what came before there was anybody, and goes to this machine itself. A
	// frontend that leads to nobody is this machine's again.
	Led map[Frontend][]netip.Addr
}

// Forget ends what the kernel knows of such connections: the next packet of their
// clients finds another endpoint, or is refused. It returns how many they were. Whoever
// has several asks for all at once: each call looks through the whole table of the
// kernel.
func (t *Table) Forget(s Stale) (uint, error) {
	if len(s.Gone)+len(s.UDP)+len(s.Led) == 0 {
		return 0, nil
	}
	own, err := t.addresses()
	if err != nil {
		return 0, fmt.Errorf("list the addresses of this machine: %w", err)
	}
	k, err := t.tracker()
	if err != nil {
		return 0, err
	}
	defer k.Close()
	flows, err := k.flows()
	if err != nil {
		return 0, fmt.Errorf("list connections: %w", err)
	}
	n, err := k.end(slices.DeleteFunc(flows, func(f flow) bool { return !s.has(f, own) }))
	if err != nil {
		return n, fmt.Errorf("end stale connections: %w", err)
	}
	return n, nil
}

// has tells whether a connection is stale on a machine with these addresses.
func (s *Stale) has(f flow, own map[netip.Addr]bool) bool {
	if slices.Contains(s.Gone, f.from.Addr()) {
		return true
	}
	// The client was renamed by an Alias, whose next owner must get the packets for that address.
	if f.seenAs != f.client && !own[f.seenAs] && slices.Contains(s.Gone, f.client) {
		return true
	}
	if f.protocol != UDP {
		return false
	}
	if slices.Contains(s.UDP, f.from.Addr()) {
		return true
	}
	to, led := s.Led[Frontend{Addr: f.to.Addr(), Protocol: UDP, Port: f.to.Port()}]
	if !led {
		to, led = s.Led[Frontend{Addr: f.to.Addr()}]
	}
	if !led && own[f.to.Addr()] {
		to, led = s.Led[Frontend{Protocol: UDP, Port: f.to.Port()}]
	}
	if f.from == f.to { // nobody has translated it
		return led && len(to) > 0
	}
	return led && !slices.Contains(to, f.from.Addr())
}

// addresses are those of the machine, at which it hears what comes to any of them.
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

// A tracker speaks with what tracks connections in the kernel.
type tracker struct{ *nl.NetlinkSocket }

func (t *Table) tracker() (tracker, error) {
	socket, err := nl.GetNetlinkSocketAt(t.namespace(), netns.None(), unix.NETLINK_NETFILTER)
	if err != nil {
		return tracker{}, fmt.Errorf("talk to conntrack: %w", err)
	}
	return tracker{socket}, nil
}

// A flow is a connection as the kernel knows it.
type flow struct {
	protocol Protocol
	to       netip.AddrPort // whom its client speaks to
	from     netip.AddrPort // who was chosen to answer
	answer   []byte         // how the packets look that come back, as the kernel writes it
	client   netip.Addr
	seenAs   netip.Addr // the client's address after source NAT
}

// flows lists those there are.
func (k tracker) flows() ([]flow, error) {
	list, err := k.call(nl.IPCTNL_MSG_CT_GET, unix.NLM_F_DUMP)
	var out []flow
	for _, b := range list {
		if len(b) < nl.SizeofNfgenmsg {
			continue
		}
		b = b[nl.SizeofNfgenmsg:]
		answer := inner(b, nl.CTA_TUPLE_REPLY)
		protocol := inner(answer, nl.CTA_TUPLE_PROTO, nl.CTA_PROTO_NUM)
		from := endOf(answer, nl.CTA_IP_V4_SRC, nl.CTA_PROTO_SRC_PORT)
		if len(protocol) == 1 && from.IsValid() {
			request := inner(b, nl.CTA_TUPLE_ORIG)
			out = append(out, flow{
				protocol: Protocol(protocol[0]), to: endOf(request, nl.CTA_IP_V4_DST, nl.CTA_PROTO_DST_PORT), from: from, answer: answer,
				client: endOf(request, nl.CTA_IP_V4_SRC, nl.CTA_PROTO_SRC_PORT).Addr(), seenAs: endOf(answer, nl.CTA_IP_V4_DST, nl.CTA_PROTO_DST_PORT).Addr(),
			})
		}
	}
	return out, err
}

// endOf is one end of a tuple. What has no ports has the port 0.
func endOf(tuple []byte, addr, port uint16) netip.AddrPort {
	a, ok := netip.AddrFromSlice(inner(tuple, nl.CTA_TUPLE_IP, addr))
	if !ok {
		return netip.AddrPort{}
	}
	p := inner(tuple, nl.CTA_TUPLE_PROTO, port)
	if len(p) != 2 {
		p = []byte{0, 0}
	}
	return netip.AddrPortFrom(a, binary.BigEndian.Uint16(p))
}

// end forgets connections by their answers. A client may have used its port anew since
// they were listed: its new connection looks the same from its side, even to the
// kernel, and is with another endpoint.
func (k tracker) end(list []flow) (uint, error) {
	ended := uint(0)
	var errs []error
	for _, f := range list {
		_, err := k.call(nl.IPCTNL_MSG_CT_DELETE, unix.NLM_F_ACK, nl.NewRtAttr(unix.NLA_F_NESTED|nl.CTA_TUPLE_REPLY, f.answer))
		if err == nil {
			ended++
		} else if !errors.Is(err, unix.ENOENT) {
			errs = append(errs, err)
		}
	}
	return ended, errors.Join(errs...)
}

func (k tracker) call(what, flags int, with ...nl.NetlinkRequestData) ([][]byte, error) {
	req := nl.NewNetlinkRequest(unix.NFNL_SUBSYS_CTNETLINK<<8|what, flags)
	req.Sockets = map[int]*nl.SocketHandle{unix.NETLINK_NETFILTER: {Socket: k.NetlinkSocket}}
	req.AddData(&nl.Nfgenmsg{NfgenFamily: unix.AF_INET, Version: nl.NFNETLINK_V0})
	for _, one := range with {
		req.AddData(one)
	}
	return req.Execute(unix.NETLINK_NETFILTER, 0)
}

// inner finds one inside others, nil if there is none.
func inner(b []byte, path ...uint16) []byte {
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
