package dataplane

import (
	"context"
	"maps"
	"net/netip"
	"slices"

	"github.com/skein-dev/skein/agent/object/projectnetwork"
	"github.com/skein-dev/skein/internal/project/composenet"
	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// updateSubnets finds the subnets and the host's gateway addresses again, after a change of their records.
func (m *model) updateSubnets(n *modelDiff) {
	projects := slices.Collect(maps.Values(m.projects))
	docker := slices.Collect(maps.Values(m.dockerNetworks))
	m.subnets = projectnetwork.Subnets(projects, docker, m.isCopy)

	projects = slices.DeleteFunc(projects, func(p *projectnetwork.ProjectNetwork) bool { return m.withheld[p.Namespace] })
	var gateways []netip.Addr
	for _, d := range projectnetwork.InUse(docker, projects, m.self) {
		if d.Subnet.IsValid() {
			gateways = append(gateways, d.Gateway)
		}
	}
	slices.SortFunc(gateways, netip.Addr.Compare)

	n.hostGateways = !slices.Equal(gateways, m.hostGateways)
	m.hostGateways = gateways
}

func (m *model) scope(namespace, network string) projectnetwork.Scope {
	return projectnetwork.ScopeOf(network, namespace, m.isCopy(namespace))
}

// subnetAddr returns the address of a service in the subnet of a network. It is invalid if there is none.
func (m *model) subnetAddr(namespace, service, network string) netip.Addr {
	p := m.projects[namespace]
	if p == nil {
		return netip.Addr{}
	}

	i := slices.IndexFunc(p.Status.Addresses, func(a composenet.Address) bool { return a.Network == network && a.Service == service })
	if i < 0 {
		return netip.Addr{}
	}
	return p.Status.Addresses[i].Address
}

// subnetAddrFor is like subnetAddr, for an observer in a namespace. The result is invalid unless that sees
// the subnet.
func (m *model) subnetAddrFor(observer, namespace, service, network string) netip.Addr {
	if !m.projects[observer].UsesSubnets() || m.scope(observer, network) != m.scope(namespace, network) {
		return netip.Addr{}
	}
	return m.subnetAddr(namespace, service, network)
}

// networkWithoutAddress returns a network on which a Pod's service still needs an address, or "".
func (m *model) networkWithoutAddress(pod member) string {
	if !m.projects[pod.namespace].UsesSubnets() {
		return ""
	}

	for _, network := range pod.networks {
		_, hasSubnet := m.subnets[m.scope(pod.namespace, network)]
		if hasSubnet && !m.subnetAddr(pod.namespace, pod.service, network).IsValid() {
			return network
		}
	}
	return ""
}

// setAliases adds the addresses at which local Pods and the host see services to change. The caller holds mu.
func (t *DataPlane) setAliases(change *loadbalancer.Change) {
	aliases := t.aliases()
	change.Aliases = &aliases
	change.Subnets = new(t.subnets(aliases))
}

// subnets computes the translations that complete aliases. The caller holds mu.
func (t *DataPlane) subnets(aliases []loadbalancer.Alias) loadbalancer.Subnets {
	if len(t.model.subnets) == 0 {
		return loadbalancer.Subnets{}
	}

	out := loadbalancer.Subnets{Host: t.model.hostAliases(), Sources: map[loadbalancer.Ends]netip.Addr{}, Gateways: map[netip.Addr]netip.Addr{}}
	for _, a := range aliases {
		for _, source := range a.Sources {
			out.Sources[loadbalancer.Ends{Client: source, Server: a.Pod}] = a.Addr
		}
	}

	roster := t.roster()
	for _, l := range t.localPods {
		if l.isMember() && t.model.projects[l.namespace].UsesSubnets() {
			t.model.addGateways(&out, l.member(), t.cfg.Address)
			t.model.addSources(&out, l.member(), roster)
		}
	}
	return out
}

// hostAliases maps the addresses of services on the networks of this host's Docker engine to their cluster IPs.
func (m *model) hostAliases() map[netip.Addr]netip.Addr {
	out := map[netip.Addr]netip.Addr{}
	for _, s := range m.services {
		vip, err := netip.ParseAddr(s.Spec.ClusterIP)
		if err != nil || m.withheld[s.Namespace] {
			continue
		}

		for network := range s.networks {
			addr := m.subnetAddrFor(s.Namespace, s.Namespace, s.Spec.Selector[labelService], network)
			isOwnSubnet := m.subnets[m.scope(s.Namespace, network)].Node == m.self && !slices.Contains(m.takenSubnets, network)
			if addr.IsValid() && isOwnSubnet {
				out[addr] = vip
			}
		}
	}
	return out
}

// SetTakenSubnets names the networks whose subnets belong to other networks of this host's Docker engine, as
// after a restore. The host's connections to those subnets, including docker-proxy's, must reach Docker.
func (t *DataPlane) SetTakenSubnets(networks []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if slices.Equal(networks, t.model.takenSubnets) {
		return
	}

	t.model.takenSubnets = networks
	if t.initialized {
		var change loadbalancer.Change
		t.setAliases(&change)
		t.change(context.Background(), &change, nil)
	}
}

// takenSubnetProblems describes the effect of SetTakenSubnets.
func (t *DataPlane) takenSubnetProblems() (problems []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, network := range t.model.takenSubnets {
		problems = append(problems, "the host does not reach the services on the network "+network+
			" at their addresses, because another network in Docker has that subnet; give that one another subnet")
	}
	return problems
}

// addGateways makes a local Pod and the host see each other as they did across Docker's bridge.
func (m *model) addGateways(out *loadbalancer.Subnets, pod member, node netip.Addr) {
	isInternal := func(network string) bool { return m.subnets[m.scope(pod.namespace, network)].Internal }
	routed := slices.DeleteFunc(slices.Clone(pod.networks), isInternal)

	// The first network that is not internal takes precedence, because it has the default route in Docker.
	onOwnBridge := map[loadbalancer.Ends]netip.Addr{}
	for _, network := range slices.Backward(slices.Concat(routed, pod.networks)) {
		subnet := m.subnets[m.scope(pod.namespace, network)]
		own := m.subnetAddr(pod.namespace, pod.service, network)
		if !own.IsValid() || !subnet.Gateway.IsValid() {
			continue
		}

		out.Gateways[pod.addr] = subnet.Gateway
		if subnet.Node == m.self {
			onOwnBridge[loadbalancer.Ends{Client: pod.addr, Server: subnet.Gateway}] = own
			out.Sources[loadbalancer.Ends{Client: pod.addr, Server: node}] = own
		}
		for _, host := range m.hostGateways {
			out.Sources[loadbalancer.Ends{Client: pod.addr, Server: host}] = own
		}
	}
	maps.Copy(out.Sources, onOwnBridge)
}

// addSources adds the addresses from which the other Pods on its networks connect to a local Pod.
func (m *model) addSources(out *loadbalancer.Subnets, server member, r roster) {
	for _, network := range server.networks {
		for _, client := range r[network] {
			// A client resolves a name on the first of its networks that has it.
			first := slices.IndexFunc(client.networks, func(name string) bool { return slices.Contains(server.networks, name) })
			if client.networks[first] != network {
				continue
			}

			// Replicas identify each other by their own addresses.
			isReplica := client.namespace == server.namespace && client.service == server.service && client.addr != server.addr
			ends := loadbalancer.Ends{Client: client.addr, Server: server.addr}
			addr := m.subnetAddrFor(server.namespace, client.namespace, client.service, network)
			switch {
			case addr.IsValid() && !isReplica:
				out.Sources[ends] = addr
			case !out.Sources[ends].IsValid() && client.addr != server.addr:
				out.Sources[ends] = client.addr // and not the gateway
			}
		}
	}
}
