package compose

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// portsAnnotation makes a Service's published ports behave as in Docker: the cluster rejects a port
// that is in use, and forwards traffic even before the service is healthy.
const portsAnnotation = "compose.skein.dev/ports"

// binding is a port published on the nodes.
type binding struct {
	addr     netip.Addr // zero for all addresses
	port     int
	protocol string
	target   uint32
	service  string
	at       string
}

func (b binding) overlaps(o binding) bool {
	return b.port == o.port && b.protocol == o.protocol && (b.addr == o.addr || !b.addr.IsValid() || !o.addr.IsValid())
}

func protocolOf(port types.ServicePortConfig) string {
	return strings.ToUpper(cmp.Or(port.Protocol, "tcp"))
}

// hostAddr returns the address that a port is published on, or the zero Addr for all addresses.
func hostAddr(port types.ServicePortConfig) netip.Addr {
	addr, err := netip.ParseAddr(strings.Trim(port.HostIP, "[]"))
	if err != nil || addr.IsUnspecified() {
		return netip.Addr{}
	}
	return addr
}

// ports returns the ports of a container. A port that is published on a specific address, or by a
// Job, becomes a host port of the Pod. Other published ports are collected in p, and
// converter.publish adds Services for them.
func (p *pod) ports(s types.ServiceConfig) []any {
	var out []any
	for i, port := range s.Ports {
		entry := object{"containerPort": int(port.Target)}
		if protocol := protocolOf(port); protocol != "TCP" {
			entry["protocol"] = protocol
		}
		if s.NetworkMode == "host" || p.bindPort(s, port, p.at(s, "ports", strconv.Itoa(i)), entry) {
			out = append(out, entry)
		}
	}
	return out
}

// bindPort publishes one port, and reports whether entry belongs in the container's ports.
func (p *pod) bindPort(s types.ServiceConfig, port types.ServicePortConfig, at string, entry object) bool {
	b := binding{addr: hostAddr(port), protocol: protocolOf(port), target: port.Target, service: s.Name, at: at}
	switch {
	case b.addr.Is6():
		p.c.warn(at, "port %d is not published on %s: the cluster's network is IPv4", port.Target, b.addr)
		return false
	case strings.Contains(port.HostIP, ":"):
		p.c.warn(at, "port %d is published on IPv4 only", port.Target)
	}
	if port.Published == "" || port.Published == "0" {
		p.bindEphemeral(b)
		return true
	}

	b.port = p.c.choosePort(b, port.Published)
	if b.port == 0 || !p.c.reserve(b) {
		return false
	}
	if !b.addr.IsValid() && !p.c.runsOnce(p.group[0]) {
		p.published = append(p.published, servicePort(b.port, b))
		return true
	}
	entry["hostPort"] = b.port
	p.hostPorts = true
	if b.addr.IsValid() {
		entry["hostIP"] = b.addr.String()
	}
	if b.addr.IsValid() && !b.addr.IsLoopback() && (s.Deploy == nil || len(s.Deploy.Placement.Constraints) == 0) {
		p.c.warn(at, "port %d is reachable only while %s runs on the node with the address %s; add the constraint node.hostname == NAME, or remove the address", b.port, s.Name, b.addr)
	}
	return true
}

func servicePort(number int, b binding) object {
	return object{"name": fmt.Sprintf("%s-%d", strings.ToLower(b.protocol), number), "port": number, "targetPort": int(b.target), "protocol": b.protocol}
}

// bindEphemeral publishes a port on a node port that the cluster chooses.
func (p *pod) bindEphemeral(b binding) {
	if b.addr.IsValid() {
		p.c.warn(b.at, `port %d is not published: binding to an address requires an explicit host port, as in "%s:%d:%d"`, b.target, b.addr, b.target, b.target)
		return
	}
	port := servicePort(int(b.target), b)
	if !slices.ContainsFunc(p.ephemeral, func(existing object) bool { return existing["name"] == port["name"] }) {
		p.ephemeral = append(p.ephemeral, port)
	}
	p.c.warn(b.at, `port %d is published on a free port on every node; run "skein get svc/%s -n %s" to see the port number`, b.target, p.c.serviceName(p.app, ephemeralSuffix), p.c.namespace)
}

// choosePort returns the port number to publish, or 0 if it refuses the value. From a range, it
// picks the first port that the project does not publish elsewhere.
func (c *converter) choosePort(b binding, published string) int {
	first, last, isRange := strings.Cut(published, "-")
	from, err := strconv.ParseUint(first, 10, 16)
	to := from
	if isRange && err == nil {
		to, err = strconv.ParseUint(last, 10, 16)
	}
	if err != nil || from == 0 || to < from {
		c.refuse(b.at, "", "%s is not a port or a range of ports", quote(published))
		return 0
	}
	if from == to {
		return int(from)
	}
	for b.port = int(from); b.port <= int(to); b.port++ {
		if !slices.ContainsFunc(c.bindings, b.overlaps) && !c.publishesPort(b) {
			c.warn(b.at, "from the range %s, only port %d is published; that port forwards to all replicas", published, b.port)
			return b.port
		}
	}
	c.refuse(b.at, "publish a different port range", "all ports in %s are already published", published)
	return 0
}

// publishesPort reports whether any service in the project publishes the port of b explicitly, not
// as part of a range.
func (c *converter) publishesPort(b binding) bool {
	for _, s := range c.project.Services {
		for _, port := range s.Ports {
			if port.Published == strconv.Itoa(b.port) && protocolOf(port) == b.protocol {
				return true
			}
		}
	}
	return false
}

// reserve records a binding and reports whether it is new. It refuses a binding that conflicts with
// another. A repeated mapping, as for 0.0.0.0 and [::], is not a conflict.
func (c *converter) reserve(b binding) bool {
	i := slices.IndexFunc(c.bindings, b.overlaps)
	if i < 0 {
		c.bindings = append(c.bindings, b)
		return true
	}
	if other := c.bindings[i]; other.service != b.service || other.target != b.target || other.addr != b.addr {
		hint := "publish a different port"
		if fileOf(other.at) != fileOf(b.at) {
			hint = `port lists from multiple files are merged; to replace the list, use "ports: !override" in the later file`
		}
		c.refuse(b.at, hint, "port %d is already published at %s", b.port, other.at)
	}
	return false
}

// Suffixes of the Services for published ports.
const (
	publishedSuffix = "-published"
	ephemeralSuffix = "-ephemeral"
)

// publish adds the Services that open the Pod's published ports on every node, regardless of where
// the Pod runs.
func (c *converter) publish(p *pod) {
	at := p.at(p.group[0], "ports")
	if len(p.published) > 0 {
		c.putService(at, publishedSuffix, p, object{portsAnnotation: "true"}, object{"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ports": p.published})
	}
	if len(p.ephemeral) > 0 {
		ports := make([]any, len(p.ephemeral))
		for i, port := range p.ephemeral {
			ports[i] = port
		}
		c.putService(at, ephemeralSuffix, p, object{portsAnnotation: "true"}, object{"type": "NodePort", "ports": ports})
	}
}
