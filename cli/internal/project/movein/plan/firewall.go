package plan

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/network/packetfilter"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// A Firewall holds the rules of the host, which include those of Docker and of skein.
type Firewall struct {
	Unreadable string // why the rules are unknown

	IPTables, IP6Tables []packetfilter.Dump
	NFTables            []packetfilter.Filter
	Entrances           []packetfilter.Entrance
	Pods                netip.Prefix // the cluster's range
}

// RestrictsDocker reports whether the chain DOCKER-USER can drop packets.
func RestrictsDocker(dumps []packetfilter.Dump) bool {
	return slices.ContainsFunc(dumps, func(d packetfilter.Dump) bool {
		return slices.ContainsFunc(d.Filters(), func(f packetfilter.Filter) bool { return f.CanDrop(packetfilter.DockerUser) })
	})
}

// filters returns the filters as they are while all containers run. Docker's own rules then accept the
// visitors of each published port.
func (f *Firewall) filters() []packetfilter.Filter {
	filters := slices.DeleteFunc(slices.Clone(f.NFTables), isDockers)
	for _, d := range f.IPTables {
		for _, filter := range d.Filters() {
			filters = append(filters, filter.Accepting("DOCKER"))
		}
	}
	return filters
}

func isDockers(f packetfilter.Filter) bool { return f.Table == packetfilter.DockerTable }

// translates reports whether Docker forwards the ports of an endpoint with firewall rules. With
// "iptables": false, it relays them from sockets of the host instead.
func (f *Firewall) translates(at endpoint) bool {
	return slices.ContainsFunc(f.NFTables, isDockers) || slices.ContainsFunc(f.IPTables, func(d packetfilter.Dump) bool {
		if at.isAssigned { // the rules for a bridge remain until a reboot if the setting is changed
			return d.TranslatesTo(at.address.Addr())
		}
		return slices.Contains(d.DockerBridges(), at.bridge)
	})
}

// An endpoint is a container's place on the network through which Docker publishes its ports.
type endpoint struct {
	bridge     string
	address    netip.Prefix // the subnet, if the container is stopped and has no fixed address
	gateway    netip.Addr
	isAssigned bool // the container has the address now
	hasIPv6    bool
}

// endpointOf returns false for a container that is on no bridge that leads outside.
func endpointOf(in *Input, c dockerengine.Container) (endpoint, bool) {
	attached := c.NetworkSettings.Networks
	names := slices.Sorted(maps.Keys(attached))
	slices.SortStableFunc(names, func(a, b string) int { return cmp.Compare(attached[b].GwPriority, attached[a].GwPriority) })

	for _, name := range names {
		n := in.Networks[name]
		if n.Driver != "bridge" || n.Internal {
			continue
		}

		settings := attached[name]
		at := endpoint{bridge: bridgeOf(n), address: subnetOf(n), isAssigned: settings.IPAddress.IsValid(), hasIPv6: n.EnableIPv6}
		at.gateway = dockerengine.DescribeNetwork(n, in.Node).Gateway
		addr := settings.IPAddress
		if settings.IPAMConfig != nil {
			addr = cmp.Or(addr, settings.IPAMConfig.IPv4Address)
		}
		if addr.IsValid() {
			at.address = netip.PrefixFrom(addr, addr.BitLen())
		}
		return at, true
	}
	return endpoint{}, false
}

func bridgeOf(n dockerengine.Network) string {
	const idLength = 12
	return cmp.Or(n.Options["com.docker.network.bridge.name"], "br-"+n.ID[:min(len(n.ID), idLength)])
}

func subnetOf(n dockerengine.Network) netip.Prefix {
	for _, config := range n.IPAM.Config {
		if config.Subnet.Addr().Is4() {
			return config.Subnet
		}
	}
	return netip.Prefix{}
}

// A binding is a port that Docker publishes to other machines.
type binding struct {
	address           netip.Addr // invalid for all addresses
	protocol          string
	published, target uint16
}

func (b binding) String() string {
	return strings.TrimSuffix(fmt.Sprintf("%d/%s", b.published, b.protocol), "/tcp")
}

// A HostSocket is a socket on which a container listens in the host's network.
type HostSocket struct {
	Protocol string // tcp or udp
	Addr     netip.AddrPort
}

func (s HostSocket) binding() binding {
	b := binding{protocol: s.Protocol, published: s.Addr.Port(), target: s.Addr.Port()}
	if !s.Addr.Addr().IsUnspecified() { // a socket on :: usually answers IPv4 too
		b.address = s.Addr.Addr()
	}
	return b
}

// bindingsOf returns the bindings of IPv4 and of IPv6, sorted by port.
func bindingsOf(c dockerengine.Container) (bindings []binding) {
	ports := c.NetworkSettings.Ports
	if len(ports) == 0 { // it is stopped
		ports = c.HostConfig.PortBindings
	}

	for port, list := range ports {
		for _, b := range list {
			number, err := strconv.ParseUint(b.HostPort, 10, 16)
			if err == nil && !b.HostIP.IsLoopback() {
				bindings = append(bindings, binding{address: b.HostIP, protocol: string(port.Proto()), published: uint16(number), target: port.Num()})
			}
		}
	}
	slices.SortFunc(bindings, func(a, b binding) int {
		return cmp.Or(cmp.Compare(a.published, b.published), cmp.Compare(a.protocol, b.protocol), a.address.Compare(b.address))
	})
	return bindings
}

// answersAt reports whether the binding covers the IPv4 address of an entrance.
func (b binding) answersAt(e packetfilter.Entrance) bool {
	return !b.address.IsValid() || b.address == netip.IPv4Unspecified() || b.address == e.Address
}

// A tracer compares what the firewall does with a project's traffic in Docker and in skein.
type tracer struct {
	*Firewall
	project *Project
	filters []packetfilter.Filter
	sources []netip.Prefix // of other machines
}

// checkFirewall refuses a project that the firewall would treat differently in skein. It sets Restricted
// and Relayed.
func (p *Project) checkFirewall(in *Input) {
	t := tracer{Firewall: &in.Firewall, project: p, filters: in.Firewall.filters()}
	isInternal := func(prefix netip.Prefix) bool { return isInternal(in, prefix) }
	t.sources = slices.DeleteFunc(packetfilter.Sources(t.filters), isInternal)
	destinations := slices.DeleteFunc(packetfilter.Destinations(t.filters), isInternal)

	for _, c := range p.Containers {
		if dockerengine.IsOneOff(c) {
			continue
		}
		bindings := bindingsOf(c)
		usesHost := slices.ContainsFunc(c.HostConfig.ExtraHosts, func(entry string) bool { return strings.HasSuffix(entry, "host-gateway") })
		if t.Unreadable != "" && (len(bindings) > 0 || usesHost) {
			p.refuse("install skein's current version and iptables, and check that \"sudo iptables-save\" works",
				"cannot check that the firewall protects its ports in skein too: %s", t.Unreadable)
		}

		if len(t.Entrances) == 0 {
			continue
		}
		for _, s := range in.HostSockets[c.ID] {
			t.checkSocket(s.binding())
		}

		at, ok := endpointOf(in, c)
		if !ok {
			continue
		}
		service := dockerengine.Service(c)
		for _, b := range bindings {
			t.checkPort(service, at, b)
		}
		if usesHost {
			t.checkHostGateway(service, at, hostGateway(in))
		}
		t.checkHostPorts(at)
		t.noteBlockedDestinations(at, destinations)
	}
}

// isInternal reports whether a prefix lies within the addresses of containers, of Pods or of the loopback interface.
func isInternal(in *Input, prefix netip.Prefix) bool {
	ranges := []netip.Prefix{in.Firewall.Pods, netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("169.254.53.0/24")}
	for _, n := range in.Networks {
		if n.Driver == "bridge" {
			ranges = append(ranges, subnetOf(n))
		}
	}
	return slices.ContainsFunc(ranges, func(r netip.Prefix) bool { return r.Bits() <= prefix.Bits() && r.Contains(prefix.Addr()) })
}

func hostGateway(in *Input) netip.Prefix {
	for _, config := range in.Networks["bridge"].IPAM.Config {
		if config.Gateway.Is4() {
			return netip.PrefixFrom(config.Gateway, config.Gateway.BitLen())
		}
	}
	return netip.MustParsePrefix("172.17.0.1/32")
}

func (t *tracer) path(p packetfilter.Packet) packetfilter.Path {
	return packetfilter.Path{Filters: t.filters, Packet: p}
}

// A visit is the result for the clients at a source that arrive at an entrance.
type visit struct {
	link          string
	from          netip.Prefix
	docker, skein packetfilter.Decision
}

func (v visit) differs() bool { return v.docker.Passes != v.skein.Passes }

func (t *tracer) checkPort(service string, at endpoint, b binding) {
	p := t.project
	uplink := t.Entrances[0]
	if !t.translates(at) { // the same rules for incoming connections apply before and after the move
		p.Relayed = true
		t.checkSocket(b)
		return
	}

	// Docker forwards such a port to the container's IPv6 address, at which many programs do not listen.
	forwardsIPv6 := !b.address.Is4() && at.hasIPv6
	onlyIPv4 := fmt.Sprintf(`publish the port only over IPv4, as "0.0.0.0:%d:%d/%s"`, b.published, b.target, b.protocol)
	if forwardsIPv6 && RestrictsDocker(t.IP6Tables) {
		p.refuse(onlyIPv4,
			"ip6tables has rules in DOCKER-USER, which would not protect port %s of %s: skein relays IPv6 connections, so they pass INPUT", b, service)
	}

	var visits []visit
	undecidable := ""
	for _, e := range t.Entrances {
		if !b.answersAt(e) {
			continue
		}
		for _, from := range t.sources {
			docker := t.path(e.Visit(from, b.protocol, b.published, at.bridge, at.address, b.target))
			skein := t.path(e.Visit(from, b.protocol, b.published, packetfilter.PodLink, t.Pods, b.target))
			visits = append(visits, visit{link: e.Link, from: from, docker: docker.Decide(), skein: skein.Decide()})
			if undecidable == "" {
				undecidable = packetfilter.Divergence(docker, skein)
			}
		}
	}

	switch i := slices.IndexFunc(visits, visit.differs); {
	case i >= 0:
		t.refuseDifference(service, b, visits, visits[i])
	case undecidable != "" && t.isBypassed():
		p.refuse(applyFirewall, "skein's rules from an earlier version let the visitors of port %s of %s bypass this rule: %s", b, service, undecidable)
	case undecidable != "":
		p.refuse("make the rule match the client and the published port (in iptables, with -m conntrack --ctorigdstport), not the container",
			"cannot determine whether this firewall rule has the same effect on port %s of %s in skein: %s", b, service, undecidable)
	case b.answersAt(uplink) && !visits[0].docker.Passes:
		p.restrict(b)
	}

	if p.restricts(b) && forwardsIPv6 {
		p.refuse(onlyIPv4, "the firewall restricts port %s of %s only over IPv4, and skein would answer IPv6 visitors even if the program does not", b, service)
	}
}

// checkSocket restricts a port of the host itself if the rules for incoming connections keep the public from it.
func (t *tracer) checkSocket(b binding) {
	uplink := t.Entrances[0]
	if b.answersAt(uplink) && !t.path(uplink.Connect(b.protocol, b.published)).Decide().Passes {
		t.project.restrict(b)
	}
}

func (b binding) port() composenet.Port {
	return composenet.Port{Number: b.published, Protocol: strings.ToUpper(b.protocol)}
}

func (p *Project) restricts(b binding) bool { return slices.Contains(p.Restricted, b.port()) }

func (p *Project) restrict(b binding) {
	if !p.restricts(b) {
		p.Restricted = append(p.Restricted, b.port())
		p.note("the firewall restricts port %s, so it opens on no other node", b)
	}
}

// noteBlockedDestinations names the rules that limit where containers can connect. They do not apply to Pods.
func (t *tracer) noteBlockedDestinations(at endpoint, destinations []netip.Prefix) {
	var blocked []string
	for _, to := range destinations {
		packet := packetfilter.Packet{Forwarded: true, In: at.bridge, Out: t.Entrances[0].Link, From: at.address, To: to, Protocol: "tcp"}
		inDocker := t.path(packet).Decide().Passes
		packet.In = packetfilter.PodLink
		packet.From = t.Pods
		if inDocker || !t.path(packet).Decide().Passes {
			continue
		}

		blocked = append(blocked, addressName(to))
		if to == packetfilter.Anywhere {
			break
		}
	}
	if len(blocked) > 0 {
		t.project.note("the firewall blocks its connections to %s, but not those of Pods; a NetworkPolicy can block them", abbreviate(blocked))
	}
}
