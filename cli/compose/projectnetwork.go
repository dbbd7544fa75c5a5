package compose

import (
	"cmp"
	"net/netip"
	"reflect"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"github.com/skein-dev/skein/internal/project/composenet"
)

// StoredNetwork holds the cluster's records of a project's networks.
type StoredNetwork struct {
	Spec   composenet.ProjectSpec
	Docker []composenet.Docker
	// HasWorkloads is needed only if Spec is not isolated.
	HasWorkloads bool

	// Source is the namespace whose data a preview copies, and SourceNetworks are its networks.
	Source         string
	SourceNetworks []composenet.Network
	// SourceInherited has the inherited settings of Source.
	SourceInherited map[string]composenet.Inherited
}

// A MovedNetwork replaces the stored records during a move from Docker.
type MovedNetwork struct {
	Spec   composenet.ProjectSpec // only the Addresses of its networks count
	Docker []composenet.Docker
}

// A ProjectNetwork is the result of converting a project's networks. It is not among the objects of the
// manifest, so that neither an undo nor a prune changes it.
type ProjectNetwork struct {
	Spec composenet.ProjectSpec
	At   string

	Changed  bool // Spec differs from the stored one
	New      bool // the project has neither a record nor workloads
	Isolates bool // the project has workloads, which Spec isolates for the first time

	// IPv6Offer describes the ports that open over IPv6 if the owner agrees.
	IPv6Offer []string
	// SealedServices names the Services with which version 0.7.0 published the ports of services on internal
	// networks. Only NetworkPolicies kept those closed, so they must be deleted before the isolation.
	SealedServices []string

	networks map[string][]string // Docker's names, by the object name of a service
	open     map[openPort]bool
}

// An openPort is a container's port that is published on more than a loopback address.
type openPort struct {
	service  string
	port     int
	protocol string
}

// Admits reports whether the isolated project accepts a client on the given networks at a service's port.
func (n *ProjectNetwork) Admits(service string, port int, protocol string, networks []string) bool {
	isShared := func(name string) bool { return slices.Contains(n.networks[service], name) }
	return n.open[openPort{service, port, protocol}] || slices.ContainsFunc(networks, isShared)
}

// networking is the state of the conversion for a cluster that isolates projects.
type networking struct {
	ProjectNetwork
	stored *StoredNetwork
	base   composenet.ProjectSpec // the stored spec, or that of a move
	docker []composenet.Docker
	// addOnly keeps the stored networks as they are, because "run" updates no service.
	addOnly bool
}

// planNetworking sets c.net, unless the project gets no ProjectNetwork.
func (c *converter) planNetworking(options Options) {
	stored := c.claims.stored.Network
	if stored == nil {
		return
	}

	n := &networking{stored: stored, base: stored.Spec, docker: stored.Docker, addOnly: options.Service != ""}
	n.New = !stored.Spec.Isolated && !stored.HasWorkloads
	n.Isolates = !stored.Spec.Isolated && stored.HasWorkloads
	if moved := options.Moved; moved != nil {
		n.base = moved.Spec
		n.docker = moved.Docker
		n.Isolates = false
	}
	if n.Isolates && n.addOnly {
		return // only an apply isolates a project that runs
	}

	n.Spec = n.base
	n.Spec.Isolated = true
	if stored.Source != "" {
		n.Spec.Inherited = inheritedHostnames(stored.SourceInherited)
	}
	n.Spec.ClusterAddresses = n.base.ClusterAddresses || n.Isolates
	n.Spec.IPv6 = cmp.Or(n.base.IPv6, options.IPv6)
	if n.Spec.IPv6 == nil && (n.New || !c.hasPorts()) {
		n.Spec.IPv6 = new(true)
	}

	n.At = c.sources.at("networks")
	n.networks = map[string][]string{}
	n.open = map[openPort]bool{}
	c.net = n
}

func (c *converter) hasPorts() bool {
	return slices.ContainsFunc(c.allServices(), func(s types.ServiceConfig) bool { return len(s.Ports) > 0 })
}

// predatesIsolation reports whether the project began to run under version 0.7.0 or earlier. Nothing but an
// edit of its file may restart it or close its ports.
func (c *converter) predatesIsolation() bool { return c.net != nil && c.net.Spec.ClusterAddresses }

// hasOwnNetworks reports whether a service is attached to networks, and not to a network namespace.
func hasOwnNetworks(s types.ServiceConfig) bool {
	return len(s.Networks) > 0 || s.NetworkMode == composenet.DefaultBridge
}

// declareNetworks completes the ProjectNetwork. It includes the services of inactive profiles, which may run.
func (c *converter) declareNetworks() {
	n := c.net
	if n == nil {
		return
	}

	n.Spec.Networks = nil
	if n.addOnly {
		n.Spec.Networks = slices.Clone(n.base.Networks)
	}
	for _, s := range c.allServices() {
		if !hasOwnNetworks(s) {
			continue
		}
		for _, key := range c.attachedNetworks(s) {
			name := c.networkName(key)
			n.networks[objectName(s.Name)] = append(n.networks[objectName(s.Name)], name)
			if n.Spec.Network(name) == nil {
				n.Spec.Networks = append(n.Spec.Networks, c.declareNetwork(key))
			}
		}
		c.checkSubnets(s)
	}
	slices.SortFunc(n.Spec.Networks, func(a, b composenet.Network) int { return cmp.Compare(a.Name, b.Name) })

	n.Changed = !reflect.DeepEqual(n.Spec, n.stored.Spec)
	c.out.Network = &n.ProjectNetwork
}

func (c *converter) declareNetwork(key string) composenet.Network {
	out := composenet.Network{Name: c.networkName(key)}
	out.Subnet, out.Gateway = c.subnetOf(key)

	addresses := map[string]netip.Addr{}
	taken := map[netip.Addr]bool{out.Gateway: true}
	request := func(service string, addr netip.Addr) {
		fits := addr.Is4() && (!out.Subnet.IsValid() || out.Subnet.Contains(addr))
		if fits && !taken[addr] && !addresses[service].IsValid() {
			addresses[service] = addr
			taken[addr] = true
		}
	}

	members := slices.DeleteFunc(c.allServices(), func(s types.ServiceConfig) bool {
		return !hasOwnNetworks(s) || !slices.Contains(c.attachedNetworks(s), key)
	})
	for _, s := range members {
		if config := s.Networks[key]; config != nil {
			addr, _ := netip.ParseAddr(config.Ipv4Address) // checkFixedAddress reports errors
			request(objectName(s.Name), addr)
		}
	}
	if before := c.net.base.Network(out.Name); before != nil && c.net.base.Origin != nil {
		for _, s := range members {
			request(objectName(s.Name), before.Addresses[objectName(s.Name)])
		}
	}

	if len(addresses) > 0 {
		out.Addresses = addresses
	}
	return out
}

// subnetOf returns the subnet and the gateway of a network. Both are invalid if the project does not set them.
func (c *converter) subnetOf(key string) (netip.Prefix, netip.Addr) {
	if c.net == nil {
		return netip.Prefix{}, netip.Addr{}
	}
	if d := c.dockerNetwork(key); d != nil && d.Subnet.IsValid() {
		return d.Subnet, d.Gateway
	}
	if c.predatesIsolation() {
		return netip.Prefix{}, netip.Addr{}
	}
	if subnet, gateway := c.declaredSubnet(key); subnet.IsValid() {
		return subnet, gateway
	}

	if d := c.originBridge(); d != nil && key == BridgeKey {
		return d.Subnet, d.Gateway
	}
	copied := c.copiedNetwork(key)
	return copied.Subnet, copied.Gateway
}

// declaredSubnet returns the first IPv4 subnet in the ipam of a bridge network, and its gateway.
func (c *converter) declaredSubnet(key string) (netip.Prefix, netip.Addr) {
	network := c.project.Networks[key]
	if cmp.Or(network.Driver, "bridge") != "bridge" {
		return netip.Prefix{}, netip.Addr{}
	}

	at := c.sources.at("networks", key, "ipam", "config")
	for _, pool := range network.Ipam.Config {
		if pool == nil || pool.Subnet == "" {
			continue
		}
		subnet, err := netip.ParsePrefix(pool.Subnet)
		if err != nil {
			c.refuse(at, "", "subnet: %s is not a range such as 172.30.0.0/24", quote(pool.Subnet))
			break
		}
		if !subnet.Addr().Is4() {
			continue
		}

		subnet = subnet.Masked()
		gateway := subnet.Addr().Next()
		if pool.Gateway != "" {
			gateway, _ = netip.ParseAddr(pool.Gateway) // no subnet contains an invalid address
		}
		if !subnet.Contains(gateway) {
			c.refuse(at, "", "the subnet %s does not contain the gateway %s", subnet, cmp.Or(pool.Gateway, gateway.String()))
			break
		}
		return subnet, gateway
	}
	return netip.Prefix{}, netip.Addr{}
}

// copiedNetwork returns the counterpart of a preview's own network in its source, because the copied data
// may name those addresses. It returns the zero value for other networks.
func (c *converter) copiedNetwork(key string) composenet.Network {
	if !c.discovery.Preview || c.isShared(key) {
		return composenet.Network{}
	}
	for _, network := range c.net.stored.SourceNetworks {
		if objectName(network.Name) == objectName(c.net.stored.Source+"_"+key) {
			return network
		}
	}
	return *cmp.Or(c.net.base.Network(c.networkName(key)), &composenet.Network{})
}

// checkSubnets refuses a service for which one address could mean two peers.
func (c *converter) checkSubnets(s types.ServiceConfig) {
	if c.predatesIsolation() {
		return
	}

	keys := networksOf(s)
	for i, key := range keys {
		subnet, _ := c.subnetOf(key)
		for _, earlier := range keys[:i] {
			if other, _ := c.subnetOf(earlier); subnet.Overlaps(other) {
				c.refuse(c.sources.at("services", s.Name, "networks"), "change one of the subnets, or remove the service from one network",
					"%s is on the networks %s (%s) and %s (%s), whose subnets overlap", s.Name, earlier, other, key, subnet)
			}
		}
	}
}

// checkIPAM warns if a network does not get the subnet that the file declares.
func (c *converter) checkIPAM(key string) {
	if len(c.project.Networks[key].Ipam.Config) == 0 {
		return
	}

	at := c.sources.at("networks", key, "ipam", "config")
	subnet, _ := c.subnetOf(key)
	if !subnet.IsValid() || c.predatesIsolation() {
		c.warn(at, "networks.ipam.config is ignored: services without an ipv4_address have addresses in the cluster's "+
			"Pod and Service ranges, and there is no gateway address")
		return
	}
	if declared, _ := c.declaredSubnet(key); declared.IsValid() && declared != subnet {
		c.warnUntilFixed(at, "the network %s keeps the subnet %s, which it had in Docker; to use %s, give the network another name", c.networkName(key), subnet, declared)
	}
}
