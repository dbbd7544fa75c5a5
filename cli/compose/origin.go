package compose

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// A service that has moved from Docker can depend on the programs and the firewall of that host, its origin.

// pinToOrigin ties the Pod to its origin. It returns false if the project has not moved, or if the Pod
// belongs on another node.
func (p *pod) pinToOrigin() bool {
	origin := p.c.origin()
	if origin == nil {
		return false
	}
	if node, selected := p.selector[hostnameLabel]; selected && node != origin.Node {
		return false
	}
	if placing := p.c.placing; placing != nil && placing.Spec.Node != origin.Node {
		return false
	}

	p.needsOrigin = true
	return true
}

// pinToHostGateway ties the Pod to the host on which host-gateway had its meaning in Docker, and returns that
// address. It returns "" if the Pod cannot reach it.
func (p *pod) pinToHostGateway() string {
	origin := p.c.origin()
	if origin == nil || !origin.HostGateway.IsValid() || !p.pinToOrigin() {
		return ""
	}
	return origin.HostGateway.String()
}

// pinToHostFirewall ties a Pod on the host's network to its origin, unless the file names other nodes. The
// Pod can listen on any port, and another node's firewall may admit that.
func (p *pod) pinToHostFirewall() {
	if !p.choosesNodes && !isGlobal(p.group[0]) {
		p.pinToOrigin()
	}
}

// placeOnOrigin selects the origin for the workloads that need it. A workload with a loopback port only
// prefers it, because that port's clients, such as a proxy, are programs of that host.
//
// Like placeMounts, it runs after the templates have been hashed, because a restore can rename the node.
func (c *converter) placeOnOrigin() {
	origin := c.origin()
	if origin == nil {
		return
	}

	for _, w := range c.workloads() {
		spec := &w.template.Spec
		switch {
		case spec.NodeSelector[hostnameLabel] != "":
		case w.needsOrigin:
			selectNode(spec, origin.Node)
		case slices.ContainsFunc(spec.Containers, hasLoopbackPort):
			preferNode(spec, origin.Node)
		}
	}
}

func hasLoopbackPort(c corev1.Container) bool {
	return slices.ContainsFunc(c.Ports, func(port corev1.ContainerPort) bool {
		addr, _ := netip.ParseAddr(port.HostIP) // zero for all addresses
		return addr.IsLoopback()
	})
}
