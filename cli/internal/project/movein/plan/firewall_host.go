package plan

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/internal/network/packetfilter"
)

// A lostAccess is a range of ports at an address of the host that a container reaches, and a Pod does not. The
// firewall sees the address of a Pod, not the one that its service has in Docker's subnet.
type lostAccess struct {
	ports   string              // empty for any port
	packet  packetfilter.Packet // of the Pod
	blocker packetfilter.Filter
}

// checkHostGateway refuses a service that would lose access to ports of the host at host-gateway.
func (t *tracer) checkHostGateway(service string, at endpoint, gateway netip.Prefix) {
	if lost := t.lostAccess(at, gateway.Addr()); len(lost) > 0 {
		t.project.refuse(hintAccess(lost), "%s uses host-gateway, and the firewall admits Docker's subnet but not Pods to: %s", service, listPorts(lost))
	}
}

// checkHostPorts refuses a project whose network the firewall admits to certain ports of the host. A rule for
// all ports is no evidence of a client, because firewalld has one for every bridge.
func (t *tracer) checkHostPorts(at endpoint) {
	lost := t.lostAccess(at, t.Entrances[0].Address)
	if at.gateway.IsValid() {
		lost = append(lost, t.lostAccess(at, at.gateway)...)
	}

	switch {
	case len(lost) == 0:
	case slices.ContainsFunc(lost, func(l lostAccess) bool { return l.ports == "" }):
		t.project.note("the firewall admits its containers to the host's programs, but not Pods; if it uses one, admit %s to that port", t.Pods)
	default:
		t.project.refuse(hintAccess(lost), "the firewall admits its containers but not Pods to these ports of the host: %s", listPorts(lost))
	}
}

func (t *tracer) lostAccess(at endpoint, host netip.Addr) []lostAccess {
	var lost []lostAccess
	for _, protocol := range []string{"tcp", "udp"} {
		for _, ports := range append([]string{""}, packetfilter.Ports(t.filters)...) {
			first, _, _ := strings.Cut(ports, "-")
			number, _ := strconv.ParseUint(first, 10, 16) // 0 stands for all other ports
			packet := packetfilter.Packet{In: at.bridge, From: at.address, To: netip.PrefixFrom(host, host.BitLen()), Protocol: protocol, Port: uint16(number)}
			inDocker := t.path(packet).Decide()
			packet.In = packetfilter.PodLink
			packet.From = t.Pods
			inSkein := t.path(packet).Decide()
			if !inDocker.Passes || inSkein.Passes {
				continue
			}

			lost = append(lost, lostAccess{ports: ports, packet: packet, blocker: inSkein.Filter})
			if ports == "" {
				break
			}
		}
	}
	return lost
}

func listPorts(lost []lostAccess) string {
	var names []string
	for _, l := range lost {
		if name := cmp.Or(l.ports, "any port") + "/" + l.packet.Protocol; !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return strings.Join(names, ", ")
}

// hintAccess returns the commands that restore the access. lost must not be empty.
func hintAccess(lost []lostAccess) string {
	var commands []string
	for _, l := range lost {
		commands = append(commands, hostRule(l.blocker, l.packet, l.ports))
	}
	return commandHint(commands, !lost[len(lost)-1].blocker.Has("ufw-user-input"))
}
