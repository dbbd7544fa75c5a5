package compose

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/internal/project/composenet"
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

// A PublishedPort is an address on which the cluster opens a port of a service.
type PublishedPort struct {
	Service  string
	Addr     netip.Addr // 0.0.0.0 or :: for all addresses of that family
	Port     int        // 0 if the cluster chooses it
	Target   int
	Protocol string // TCP or UDP
}

// recordPublished records that a port opens on addr, which is invalid for all IPv4 addresses.
func (c *converter) recordPublished(p *pod, b binding, addr netip.Addr) {
	addr = cmp.Or(addr, netip.IPv4Unspecified())
	c.out.Published = append(c.out.Published, PublishedPort{Service: b.service, Addr: addr, Port: b.port, Target: int(b.target), Protocol: b.protocol})
	if c.net != nil && addr.Is4() && !addr.IsLoopback() {
		c.net.open[openPort{p.app, int(b.target), b.protocol}] = true
	}
}

// ports returns the ports of a container. A port that is published on a specific address, or by a
// Job, becomes a host port of the Pod. Other published ports are collected in p, and
// converter.publish adds Services for them.
func (p *pod) ports(s types.ServiceConfig) []corev1.ContainerPort {
	var out []corev1.ContainerPort
	for i, port := range s.Ports {
		entry := corev1.ContainerPort{ContainerPort: toInt32(port.Target)}
		if protocol := protocolOf(port); protocol != "TCP" {
			entry.Protocol = corev1.Protocol(protocol)
		}
		if s.NetworkMode == "host" || p.bindPort(s, port, p.at(s, "ports", strconv.Itoa(i)), &entry) {
			out = append(out, entry)
		}
	}
	return out
}

// bindPort publishes one port, and reports whether entry belongs in the container's ports.
func (p *pod) bindPort(s types.ServiceConfig, port types.ServicePortConfig, at string, entry *corev1.ContainerPort) bool {
	if port.HostIP == "" {
		port.HostIP = p.c.defaultHostIP(p.group[0], at)
	}
	host, _ := netip.ParseAddr(strings.Trim(port.HostIP, "[]")) // invalid for all addresses of both families
	b := binding{protocol: protocolOf(port), target: port.Target, service: s.Name, at: at}
	if !host.IsUnspecified() {
		b.addr = host
	}

	isEphemeral := port.Published == "" || port.Published == "0"
	canRelay := !isEphemeral && !p.c.runsOnce(p.group[0])
	switch {
	case p.sealsPort(b):
		return !b.addr.Is6()
	case b.addr.Is6():
		p.bindIPv6(b, port.Published, canRelay)
		return false
	case host.Is6() && !p.c.usesIPv6():
		p.c.warn(at, "port %d is published on IPv4 only", port.Target)
	case host.Is6() && !canRelay:
		b.addr = host
		p.bindIPv6(b, port.Published, canRelay)
		return true
	}
	if isEphemeral {
		p.bindEphemeral(b)
		return true
	}

	b.port = p.c.choosePort(b, port.Published)
	if b.port == 0 {
		return false
	}
	if !host.Is6() || !p.c.usesIPv6() {
		p.c.recordPublished(p, b, b.addr)
	}
	if !host.Is6() && !b.addr.IsValid() {
		p.overIPv4[portName(b.port, b.protocol)] = true
	}
	if !host.Is4() && canRelay {
		overIPv6 := b
		overIPv6.addr = netip.IPv6Unspecified()
		p.ipv6 = append(p.ipv6, overIPv6)
	}

	if !p.c.reserve(b) {
		return false
	}
	if !b.addr.IsValid() && canRelay {
		p.published = append(p.published, servicePort(b.port, b))
		return true
	}
	p.bindHostPort(s, b, entry)
	return true
}

// sealsPort reports whether a port stays closed because all networks of the Pod are internal.
func (p *pod) sealsPort(b binding) bool {
	c := p.c
	keepsTemplate := c.predatesIsolation() && b.addr.IsLoopback()
	if c.net == nil || !c.isSealed(p.group[0]) || keepsTemplate {
		return false
	}

	c.warn(b.at, "port %d is not published, as in Docker, because all networks of %s are internal", b.target, p.group[0].Name)
	for _, suffix := range []string{publishedSuffix, ephemeralSuffix} {
		if name := c.serviceName(p.app, suffix); !slices.Contains(c.net.SealedServices, name) {
			c.net.SealedServices = append(c.net.SealedServices, name)
		}
	}
	return true
}

// bindIPv6 publishes a port that has only an IPv6 address.
func (p *pod) bindIPv6(b binding, published string, canRelay bool) {
	switch {
	case !p.c.usesIPv6():
		p.c.warn(b.at, "port %d is not published on %s: the cluster's network is IPv4", b.target, b.addr)
	case !canRelay:
		p.c.warn(b.at, "port %d is not published on %s: IPv6 requires an explicit host port, and a service that keeps running", b.target, b.addr)
	}
	if !canRelay || p.c.net == nil {
		return
	}

	b.port = p.c.choosePort(b, published)
	if b.port != 0 {
		p.ipv6 = append(p.ipv6, b)
	}
}

// bindHostPort makes entry a host port of the Pod.
func (p *pod) bindHostPort(s types.ServiceConfig, b binding, entry *corev1.ContainerPort) {
	entry.HostPort = toInt32(b.port)
	p.hostPorts = true
	if b.addr.IsValid() {
		entry.HostIP = b.addr.String()
	}
	if b.addr.IsValid() && !b.addr.IsLoopback() && (s.Deploy == nil || len(s.Deploy.Placement.Constraints) == 0) {
		p.c.warn(b.at, "port %d is reachable only while %s runs on the node with the address %s; add the constraint node.hostname == NAME", b.port, s.Name, b.addr)
	}
}

func portName(number int, protocol string) string {
	return fmt.Sprintf("%s-%d", strings.ToLower(protocol), number)
}

func servicePort(number int, b binding) corev1.ServicePort {
	return corev1.ServicePort{
		Name: portName(number, b.protocol), Protocol: corev1.Protocol(b.protocol),
		Port: toInt32(number), TargetPort: intstr.FromInt32(toInt32(b.target)),
	}
}

// bindEphemeral publishes a port on a node port that the cluster chooses.
func (p *pod) bindEphemeral(b binding) {
	if b.addr.IsValid() {
		p.c.warn(b.at, `port %d is not published: binding to an address requires an explicit host port, as in "%s:%d:%d"`, b.target, b.addr, b.target, b.target)
		return
	}
	p.c.recordPublished(p, b, b.addr)
	port := servicePort(int(b.target), b)
	if !slices.ContainsFunc(p.ephemeral, func(existing corev1.ServicePort) bool { return existing.Name == port.Name }) {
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
		annotations := map[string]string{portsAnnotation: "true"}
		put(annotations, composenet.AnnotationIPv6Only, strings.Join(p.ipv6Only(), ","))
		spec := corev1.ServiceSpec{Type: corev1.ServiceTypeLoadBalancer, AllocateLoadBalancerNodePorts: new(false), Ports: p.published}
		c.putService(at, publishedSuffix, p, annotations, spec)
	}
	if len(p.ephemeral) > 0 {
		spec := corev1.ServiceSpec{Type: corev1.ServiceTypeNodePort, Ports: p.ephemeral}
		c.putService(at, ephemeralSuffix, p, map[string]string{portsAnnotation: "true"}, spec)
	}
}
