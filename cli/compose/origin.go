package compose

import (
	"cmp"
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/internal/project/composenet"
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
		case len(loopbackPorts(spec.Containers)) > 0:
			preferNode(spec, origin.Node)
		}
	}
}

// annotateLoopbackPorts lets the origin serve a Pod's loopback ports while the Pod is on another node.
func (c *converter) annotateLoopbackPorts(p *pod, annotations map[string]string) {
	if c.origin() != nil {
		put(annotations, composenet.AnnotationLoopbackPorts, composenet.FormatLoopbackPorts(loopbackPorts(p.containers)))
	}
}

func loopbackPorts(containers []corev1.Container) (list []composenet.LoopbackPort) {
	for _, c := range containers {
		for _, port := range c.Ports {
			addr, _ := netip.ParseAddr(port.HostIP) // zero for all addresses
			if !addr.IsLoopback() || port.HostPort == 0 {
				continue
			}

			list = append(list, composenet.LoopbackPort{
				Addr: netip.AddrPortFrom(addr, uint16(port.HostPort)), Target: uint16(port.ContainerPort),
				Protocol: string(cmp.Or(port.Protocol, corev1.ProtocolTCP)),
			})
		}
	}
	return list
}
