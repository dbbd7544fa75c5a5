package overlay

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/runtime/network"
)

// The routing tables for packets that the Service table has marked.
const (
	relayTable   = 7374
	visitorTable = 7375
)

// rulePriority is that of the first rule. It precedes the rules of VPNs that take over the default route.
const rulePriority = 74

// marked holds the routing rules for marked packets, and the routes in their tables.
type marked struct {
	rules  map[markRule]bool
	routes map[markedRoute]bool
}

type markRule struct {
	priority int
	mark     uint32
	from     string // the input link; empty for any
	table    int
}

type markedRoute struct {
	table int
	dst   netip.Prefix
	via   netip.Addr // invalid for local delivery
	link  string
}

// markedForRelay returns the state that delivers replies to the relay, which connects from the addresses
// of its clients.
func markedForRelay() marked {
	return marked{
		rules: map[markRule]bool{
			// With src_valid_mark, the check of the reverse path has the mark too, and must not find a local route.
			{priority: rulePriority, mark: network.MarkRelayReply, from: loopback, table: unix.RT_TABLE_MAIN}: true,

			{priority: rulePriority + 1, mark: network.MarkRelayReply, table: relayTable}:   true,
			{priority: rulePriority + 1, mark: network.MarkRelayRefusal, table: relayTable}: true,
		},
		routes: map[markedRoute]bool{
			{table: relayTable, dst: netip.PrefixFrom(netip.IPv4Unspecified(), 0), link: loopback}: true,
		},
	}
}

func (m marked) addVisitorRule() {
	m.rules[markRule{priority: rulePriority + 1, mark: network.MarkVisitor, table: visitorTable}] = true
}

// setMarked makes the kernel's state match want.
func (f *Fabric) setMarked(want marked) error {
	current, err := f.readMarked()
	if err != nil {
		return err
	}

	var errs []error
	for r := range current.routes {
		if !want.routes[r] {
			errs = append(errs, ignoreNotFound(f.changeMarkedRoute(f.h.RouteDel, r)))
		}
	}
	for r := range want.routes {
		if !current.routes[r] {
			errs = append(errs, f.changeMarkedRoute(f.h.RouteReplace, r))
		}
	}

	for r := range current.rules {
		if !want.rules[r] {
			errs = append(errs, ignoreNotFound(f.h.RuleDel(r.netlink())))
		}
	}
	for r := range want.rules {
		if !current.rules[r] {
			errs = append(errs, f.h.RuleAdd(r.netlink()))
		}
	}

	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("set routing rules: %w", err)
	}
	return nil
}

func (f *Fabric) readMarked() (marked, error) {
	out := marked{rules: map[markRule]bool{}, routes: map[markedRoute]bool{}}
	rules, err := f.h.RuleList(netlink.FAMILY_V4)
	if err != nil {
		return out, fmt.Errorf("list routing rules: %w", err)
	}
	for _, r := range rules {
		if slices.Contains([]uint32{network.MarkRelayReply, network.MarkRelayRefusal, network.MarkVisitor}, r.Mark) {
			out.rules[markRule{priority: r.Priority, mark: r.Mark, from: r.IifName, table: r.Table}] = true
		}
	}

	// With the table unspecified, the filter selects all tables.
	routes, err := f.h.RouteListFiltered(netlink.FAMILY_V4, &netlink.Route{Protocol: Protocol}, netlink.RT_FILTER_TABLE|netlink.RT_FILTER_PROTOCOL)
	if err != nil {
		return out, fmt.Errorf("list routes: %w", err)
	}
	names := map[int]string{}
	for _, r := range routes {
		if r.Table == relayTable || r.Table == visitorTable {
			got := f.convertRoute(r, names)
			out.routes[markedRoute{table: r.Table, dst: got.dst, via: got.via, link: names[r.LinkIndex]}] = true
		}
	}
	return out, nil
}

func (r markRule) netlink() *netlink.Rule {
	rule := netlink.NewRule()
	rule.Family = netlink.FAMILY_V4
	rule.Priority = r.priority
	rule.Mark = r.mark
	rule.IifName = r.from
	rule.Table = r.table
	rule.Protocol = unix.RTPROT_KERNEL // systemd-networkd deletes all other rules that it has not added
	return rule
}

func (f *Fabric) changeMarkedRoute(change func(*netlink.Route) error, r markedRoute) error {
	index, err := f.index(r.link)
	if err != nil {
		return err
	}

	route := &netlink.Route{Family: netlink.FAMILY_V4, Table: r.table, Protocol: Protocol, Dst: ipNet(r.dst), LinkIndex: index}
	if r.via.IsValid() {
		route.Gw = r.via.AsSlice()
		route.Flags = unix.RTNH_F_ONLINK
	} else {
		route.Type = unix.RTN_LOCAL
		route.Scope = unix.RT_SCOPE_HOST
	}
	return change(route)
}
