package plan

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/docker/dockerengine"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// networkNames returns the sorted names of the networks that a project's containers or services use,
// including the default bridge.
func (c *Candidate) networkNames() []string {
	var names []string
	for _, container := range c.Containers {
		names = slices.AppendSeq(names, maps.Keys(container.NetworkSettings.Networks))
	}
	for _, service := range c.Description.Services {
		names = append(names, service.Networks...)
	}

	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "host" || name == "none" })
}

// resumesNetwork reports whether an interrupted move has stored the project's network. Docker cannot describe
// that again, because a stopped container has neither addresses nor ports.
func (c *Candidate) resumesNetwork(node string) bool {
	return c.Interrupted(node) && c.StoredNetwork.Spec.Origin != nil
}

// DockerNetworks returns the records that the move of a candidate stores, without the addresses of the
// containers that stay. It needs the Description and the StoredNetwork.
func (in *Input) DockerNetworks(c *Candidate) (records []composenet.Docker) {
	if c.resumesNetwork(in.Node) {
		return nil
	}

	names := c.networkNames()
	if !slices.Contains(names, composenet.DefaultBridge) {
		names = append(names, composenet.DefaultBridge)
	}
	for _, name := range names {
		if n, exists := in.Networks[name]; exists && n.Driver == dockerengine.BridgeDriver {
			records = append(records, dockerengine.DescribeNetwork(n, in.Node))
		}
	}
	return records
}

// MovedNetwork returns the network with which a candidate is converted. It has the same needs as DockerNetworks.
func (in *Input) MovedNetwork(c *Candidate) *compose.MovedNetwork {
	out := &compose.MovedNetwork{Spec: c.StoredNetwork.Spec}
	out.Docker = slices.Concat(in.DockerNetworks(c), c.StoredNetwork.Docker) // the first of a name counts
	if c.resumesNetwork(in.Node) {
		return out
	}

	origin := &composenet.Origin{Node: in.Node, HostGateway: c.HostGateway}
	if !origin.HostGateway.IsValid() {
		origin.HostGateway = dockerengine.DescribeNetwork(in.Networks[composenet.DefaultBridge], in.Node).Gateway
	}
	out.Spec = composenet.ProjectSpec{Origin: origin, IPv6: new(c.publishesOverIPv6()), Networks: c.addresses(), Inherited: in.inherited(c)}
	return out
}

// addresses returns the address that the first replica of each service has on each network.
func (c *Candidate) addresses() []composenet.Network {
	var spec composenet.ProjectSpec
	for _, service := range c.Description.Services {
		for _, container := range slices.Backward(c.running(service.Name)) {
			for name, endpoint := range container.NetworkSettings.Networks {
				if endpoint == nil || !endpoint.IPAddress.IsValid() {
					continue
				}
				if name == composenet.DefaultBridge {
					name = c.Name + "_" + compose.BridgeKey
				}

				if spec.Network(name) == nil {
					spec.Networks = append(spec.Networks, composenet.Network{Name: name, Addresses: map[string]netip.Addr{}})
				}
				spec.Network(name).Addresses[compose.Namespace(service.Name)] = endpoint.IPAddress
			}
		}
	}
	return spec.Networks
}

// checkNetworks compares the networks of a project with those of other projects and servers.
func (p *Project) checkNetworks(in *Input) {
	if p.Interrupted(in.Node) {
		return
	}

	for _, name := range p.networkNames() {
		p.checkNetworkName(in, name)
		if name == composenet.DefaultBridge {
			p.noteBridgeNeighbors(in)
		}
	}
}

// noteBridgeNeighbors names the other containers on Docker's default bridge, which skein does not share.
func (p *Project) noteBridgeNeighbors(in *Input) {
	var names []string
	for _, c := range in.Containers {
		_, attached := c.NetworkSettings.Networks[composenet.DefaultBridge]
		if attached && c.State.Running && !hasContainer(p.Source, c) {
			names = append(names, c.Name)
		}
	}

	if len(names) > 0 {
		slices.Sort(names)
		p.note("on Docker's default bridge, it is cut off from %s; if they use each other, put them on an external network", abbreviate(names))
	}
}

// checkNetworkName refuses a network that would merge with that of another server.
func (p *Project) checkNetworkName(in *Input, name string) {
	for _, d := range p.StoredNetwork.Docker {
		if d.Name == name && d.Node != in.Node && name != composenet.DefaultBridge {
			p.refuse(`give the network another name in Docker; if no project in skein uses it any more, run "skein delete dockernetwork `+d.ObjectName()+`"`,
				"a network named %s has already moved from Docker on %s, and its projects would reach this one", name, d.Node)
		}
	}
}

// holdBackClients refuses the projects that share a network with a fixed address of one that cannot move. Such
// an address usually has clients, which a move would cut off.
func holdBackClients(in *Input, projects []*Project) {
	isBlocked := func(p *Project) bool { return len(p.Problems) > 0 && !p.Interrupted(in.Node) }
	queue := slices.DeleteFunc(slices.Clone(projects), func(p *Project) bool { return !isBlocked(p) })

	for i := 0; i < len(queue); i++ {
		for _, p := range projects {
			if len(p.Problems) > 0 || p.Interrupted(in.Node) {
				continue
			}
			if addr := p.fixedAddressOf(queue[i]); addr != "" {
				p.refuse(`move both together; if it does not need that address, select it alone with "skein apply --from-docker -p `+textutil.ShellQuote(p.Name)+`"`,
					"it would lose the ipv4_address %s, because %s cannot move", addr, queue[i].Name)
				queue = append(queue, p)
			}
		}
	}
}

// fixedAddressOf describes a fixed address that a running container of another project has on one of the
// project's networks. It returns "" if there is none.
func (p *Project) fixedAddressOf(other *Project) string {
	own := p.networkNames()
	for _, c := range other.Containers {
		for _, name := range networksOf(c) {
			if addr := fixedAddress(c, name); addr.IsValid() && c.State.Running && slices.Contains(own, name) {
				return addr.String() + " of " + c.Name
			}
		}
	}
	return ""
}

// fixedAddress returns the ipv4_address of a container on a network. It is invalid if there is none.
func fixedAddress(c dockerengine.Container, network string) netip.Addr {
	if endpoint := c.NetworkSettings.Networks[network]; endpoint != nil && endpoint.IPAMConfig != nil {
		return endpoint.IPAMConfig.IPv4Address
	}
	return netip.Addr{}
}

// planNetwork sets the records that the move stores. It must follow the check of the firewall.
func (p *Project) planNetwork(in *Input, g *Group) {
	if p.Description == nil {
		return
	}

	p.Network = in.MovedNetwork(p.Candidate)
	if p.resumesNetwork(in.Node) {
		return
	}
	p.Network.Spec.Origin.RestrictedPorts = p.Restricted
	p.Network.Spec.Origin.Relayed = p.Relayed

	p.DockerNetworks = in.DockerNetworks(p.Candidate)
	for i := range p.DockerNetworks {
		d := &p.DockerNetworks[i]
		if d.Name != composenet.DefaultBridge {
			d.Reserved = append(d.Reserved, stayingAddresses(in, g, d.Name)...)
		}
	}
}

// stayingAddresses returns the addresses on a network of the containers that Docker keeps after a group's move.
func stayingAddresses(in *Input, g *Group, network string) (addresses []netip.Addr) {
	for _, c := range in.Containers {
		moves := slices.ContainsFunc(g.Projects, func(p *Project) bool { return hasContainer(p.Source, c) })
		hasMoved := slices.ContainsFunc(in.Sources, func(s *Source) bool { return s.Moved(in.Node) && hasContainer(s, c) })
		endpoint := c.NetworkSettings.Networks[network]

		switch {
		case moves, hasMoved, endpoint == nil:
		case endpoint.IPAddress.IsValid():
			addresses = append(addresses, endpoint.IPAddress)
		case fixedAddress(c, network).IsValid():
			addresses = append(addresses, fixedAddress(c, network))
		}
	}
	return addresses
}
