package overlay

import (
	"fmt"
	"net/netip"
)

// action is the type of a step.
type action int

const (
	createVXLAN     action = iota // create or re-create the VXLAN link
	updateVXLAN                   // set its MTU and MAC address
	createWireGuard               // create or re-create the WireGuard link
	updateWireGuard               // set its key, port and MTU
	addPeer                       // WireGuard peer
	dropPeer
	deleteLink
	setLinkUp
	setSysctl
	addAddress
	dropAddress
	addForward
	dropForward
	addNeighbor
	dropNeighbor
	addRoute
	dropRoute
)

// step is one change to the kernel. It is plain data, so that thousands of steps are cheap until
// they are formatted.
type step struct {
	action   action
	link     string
	tunnel   *tunnel
	wg       *wgDevice
	key      key
	peer     wgPeer
	actual   string
	sysctl   sysctl
	address  address
	mac      mac
	addr     netip.Addr
	route    route
	oldRoute route // existing route with the same key, if any
	foreign  bool  // another program's route has the same key
}

// String describes the difference that the step corrects.
func (s step) String() string {
	switch s.action {
	case createVXLAN:
		return "link " + s.link + " is " + s.actual
	case updateVXLAN:
		return fmt.Sprintf("link %s should have MTU %d and address %s", s.link, s.tunnel.mtu, s.tunnel.mac)
	case createWireGuard:
		return "link " + s.link + " is " + s.actual
	case updateWireGuard:
		return "link " + s.link + " has the wrong MTU, key or port"
	case addPeer:
		return fmt.Sprintf("peer %s with %v is missing on %s", s.peer.endpoint, s.peer.allowed, WireGuardLink)
	case dropPeer:
		return fmt.Sprintf("peer %s with %v is not needed on %s", s.peer.endpoint, s.peer.allowed, WireGuardLink)
	case deleteLink:
		return "link " + s.link + " is not needed"
	case setLinkUp:
		return "link " + s.link + " is down"
	case setSysctl:
		return fmt.Sprintf("sysctl %s is %q instead of %q", s.sysctl.path, s.actual, s.sysctl.value)
	case addAddress:
		return fmt.Sprintf("address %s is missing on %s", s.address.addr, s.address.link)
	case dropAddress:
		return fmt.Sprintf("address %s on %s is not needed", s.address.addr, s.address.link)
	case addForward:
		return fmt.Sprintf("forwarding entry %s to %s is missing", s.mac, s.addr)
	case dropForward:
		return fmt.Sprintf("forwarding entry %s to %s is not needed", s.mac, s.addr)
	case addNeighbor:
		return fmt.Sprintf("neighbor %s at %s is missing", s.addr, s.mac)
	case dropNeighbor:
		return fmt.Sprintf("neighbor %s at %s is not needed", s.addr, s.mac)
	case dropRoute:
		return s.route.String() + " is not needed"
	}
	switch {
	case s.foreign:
		return s.route.String() + " conflicts with another program's route"
	case s.oldRoute.dst.IsValid():
		return s.route.String() + " is missing; found " + s.oldRoute.String()
	}
	return s.route.String() + " is missing"
}

func (m mac) String() string {
	return fmt.Sprintf("%02x:%02x:%02x:%02x:%02x:%02x", m[0], m[1], m[2], m[3], m[4], m[5])
}

// difference returns the steps from current to want. The order avoids interruptions: a route's
// dependencies are added before it and deleted after it.
func difference(want plan, current kernelState) []step {
	steps := linkSteps(want, current)
	for a := range want.addresses {
		if !current.addresses[a] {
			steps = append(steps, step{action: addAddress, address: a})
		}
	}
	for m, addr := range want.forwards {
		if current.forwards[m] != addr {
			steps = append(steps, step{action: addForward, mac: m, addr: addr})
		}
	}
	for addr, m := range want.neighbors {
		if current.neighbors[addr] != m {
			steps = append(steps, step{action: addNeighbor, addr: addr, mac: m})
		}
	}
	before, after := wgPeerSteps(want.wg, current.wg)
	steps = append(steps, before...)
	steps = append(steps, routeSteps(want, current)...)
	steps = append(steps, after...)
	for addr, m := range current.neighbors {
		if _, ok := want.neighbors[addr]; !ok {
			steps = append(steps, step{action: dropNeighbor, addr: addr, mac: m})
		}
	}
	for m, addr := range current.forwards {
		if _, ok := want.forwards[m]; !ok {
			steps = append(steps, step{action: dropForward, mac: m, addr: addr})
		}
	}
	for a := range current.addresses {
		linkDeleted := a.link == VXLANLink && want.tunnel == nil || a.link == WireGuardLink && want.wg == nil
		if !want.addresses[a] && !linkDeleted {
			steps = append(steps, step{action: dropAddress, address: a})
		}
	}
	if want.tunnel == nil && current.tunnel != nil {
		steps = append(steps, step{action: deleteLink, link: VXLANLink})
	}
	if want.wg == nil && current.wg != nil {
		steps = append(steps, step{action: deleteLink, link: WireGuardLink})
	}
	return steps
}

// linkSteps returns the steps for links and sysctls. Re-creating a link deletes its addresses,
// routes and static entries, so linkSteps removes them from current.
func linkSteps(want plan, current kernelState) []step {
	var steps []step
	fresh := map[string]bool{}
	if t := want.tunnel; t != nil {
		switch old := current.tunnel; {
		case old == nil:
			fresh[VXLANLink] = true
			steps = append(steps, step{action: createVXLAN, link: VXLANLink, tunnel: t, actual: "missing"})
		case old.network != t.network || old.port != t.port || old.local != t.local:
			fresh[VXLANLink] = true
			steps = append(steps, step{action: createVXLAN, link: VXLANLink, tunnel: t, actual: "configured for another network"})
			current.forget(VXLANLink)
		case *old != *t:
			steps = append(steps, step{action: updateVXLAN, link: VXLANLink, tunnel: t})
		}
	}
	if w := want.wg; w != nil {
		switch old := current.wg; {
		case old == nil:
			fresh[WireGuardLink] = true
			steps = append(steps, step{action: createWireGuard, link: WireGuardLink, wg: w, actual: "missing"})
		case old.peers == nil:
			fresh[WireGuardLink] = true
			steps = append(steps, step{action: createWireGuard, link: WireGuardLink, wg: w, actual: "not managed by this agent"})
			current.forget(WireGuardLink)
		case old.private != w.private || old.port != w.port || old.mtu != w.mtu:
			steps = append(steps, step{action: updateWireGuard, link: WireGuardLink, wg: w})
		}
	}
	for _, s := range want.sysctls {
		value, known := current.sysctls[s.path]
		if fresh[s.link()] || known && value != s.value {
			steps = append(steps, step{action: setSysctl, sysctl: s, actual: value})
		}
	}
	if current.down[loopback] {
		steps = append(steps, step{action: setLinkUp, link: loopback})
	}
	for link, desired := range map[string]bool{VXLANLink: want.tunnel != nil, WireGuardLink: want.wg != nil} {
		if desired && (fresh[link] || current.down[link]) {
			steps = append(steps, step{action: setLinkUp, link: link})
		}
	}
	return steps
}

// forget removes the state that is deleted along with a link.
func (current *kernelState) forget(link string) {
	for a := range current.addresses {
		if a.link == link {
			delete(current.addresses, a)
		}
	}
	for k, r := range current.routes {
		if r.link == link {
			delete(current.routes, k)
		}
	}
	if link == VXLANLink {
		clear(current.neighbors)
		clear(current.forwards)
	}
}

// routeSteps returns the steps for routes. Additions and changes come first, so that no packet is
// left without a route.
func routeSteps(want plan, current kernelState) []step {
	var steps []step
	for key, r := range want.routes {
		if old := current.routes[key]; old != r {
			steps = append(steps, step{action: addRoute, route: r, oldRoute: old, foreign: current.foreign[key]})
		}
	}
	for _, r := range current.extra {
		steps = append(steps, step{action: dropRoute, route: r})
	}
	for key, r := range current.routes {
		if _, ok := want.routes[key]; !ok {
			steps = append(steps, step{action: dropRoute, route: r})
		}
	}
	return steps
}
