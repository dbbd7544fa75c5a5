package networking

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// HasNodePorts reports whether a Service's type allows node ports.
func HasNodePorts(spec *corev1.ServiceSpec) bool {
	return spec.Type == corev1.ServiceTypeNodePort || spec.Type == corev1.ServiceTypeLoadBalancer
}

// Balanced reports whether the cluster exposes a Service externally on the Service's own ports. A
// Service with a loadBalancerClass is left to that class's controller.
func Balanced(s *corev1.Service) bool {
	return s.Spec.Type == corev1.ServiceTypeLoadBalancer && s.Spec.LoadBalancerClass == nil
}

// OpenedPorts returns the ports, such as 80/TCP, that admit clients from any address only after a change
// of a Service. before is nil for a new one.
func OpenedPorts(before, after *corev1.Service) []string {
	open := publicPorts(before)
	return slices.DeleteFunc(publicPorts(after), func(port string) bool { return slices.Contains(open, port) })
}

func publicPorts(s *corev1.Service) (ports []string) {
	if s == nil || !Balanced(s) || len(s.Spec.LoadBalancerSourceRanges) > 0 {
		return nil
	}
	for _, p := range s.Spec.Ports {
		ports = append(ports, fmt.Sprintf("%d/%s", p.Port, p.Protocol))
	}
	return ports
}

func validateLoadBalancer(p *schema.Problems, spec *corev1.ServiceSpec) {
	for i, text := range spec.ExternalIPs {
		if a, err := netip.ParseAddr(text); err != nil || !a.Is4() || spec.Type == corev1.ServiceTypeExternalName || spec.ClusterIP == corev1.ClusterIPNone {
			p.Hint(schema.Indexed("spec.externalIPs", i), "use an address from an AddressPool, on a Service that has a cluster IP", "%q cannot be routed to this Service", schema.Clip(text))
		}
	}
	if a, err := netip.ParseAddr(spec.LoadBalancerIP); spec.LoadBalancerIP != "" && (err != nil || !a.Is4()) {
		p.Hint("spec.loadBalancerIP", "omit it to let the cluster choose one", "%q is not an IPv4 address", schema.Clip(spec.LoadBalancerIP))
	}
	if spec.Type != corev1.ServiceTypeLoadBalancer {
		for path, set := range map[string]bool{
			"spec.loadBalancerSourceRanges": len(spec.LoadBalancerSourceRanges) > 0, "spec.loadBalancerClass": spec.LoadBalancerClass != nil,
			"spec.allocateLoadBalancerNodePorts": spec.AllocateLoadBalancerNodePorts != nil,
		} {
			if set {
				p.Hint(path, "remove it, or set type: LoadBalancer", "not allowed on a Service of type %s", spec.Type)
			}
		}
		return
	}
	for i, text := range spec.LoadBalancerSourceRanges {
		switch r, err := netip.ParsePrefix(strings.TrimSpace(text)); {
		case err != nil:
			p.Hint(schema.Indexed("spec.loadBalancerSourceRanges", i), "use CIDR notation: 203.0.113.0/24, or 203.0.113.7/32 for a single address", "%q is not an address range", schema.Clip(text))
		case !r.Addr().Is4():
			p.Hint(schema.Indexed("spec.loadBalancerSourceRanges", i), "remove it", "%s: only IPv4 is supported", r)
		}
	}
	if class := spec.LoadBalancerClass; class != nil {
		p.Each("spec.loadBalancerClass", *class, validation.IsQualifiedName(*class))
	}
	for i := range spec.Ports {
		a := &spec.Ports[i]
		for j := range spec.Ports {
			if b := &spec.Ports[j]; i != j && a.NodePort == b.Port && a.Protocol == b.Protocol {
				p.Add(schema.Indexed("spec.ports", i)+".nodePort", "%d/%s is already used by %s on every node", a.NodePort, a.Protocol, cmp.Or(b.Name, "another port"))
			}
		}
	}
}

func immutableLoadBalancer(next, old *corev1.Service, p *schema.Problems) {
	if next.Spec.Type != corev1.ServiceTypeLoadBalancer || old.Spec.Type != corev1.ServiceTypeLoadBalancer {
		return
	}
	if a, b := next.Spec.LoadBalancerClass, old.Spec.LoadBalancerClass; (a == nil) != (b == nil) || a != nil && *a != *b {
		p.Hint("spec.loadBalancerClass", "delete the Service and apply it again", "cannot be changed")
	}
}

// dropLoadBalancer clears the LoadBalancer fields that remain after a patch changes the type.
func dropLoadBalancer(next, old *corev1.Service) {
	if old.Spec.Type != corev1.ServiceTypeLoadBalancer {
		return
	}
	if slices.Equal(next.Spec.LoadBalancerSourceRanges, old.Spec.LoadBalancerSourceRanges) {
		next.Spec.LoadBalancerSourceRanges = nil
	}
	if next.Spec.LoadBalancerIP == old.Spec.LoadBalancerIP {
		next.Spec.LoadBalancerIP = ""
	}
	if next.Spec.HealthCheckNodePort == old.Spec.HealthCheckNodePort {
		next.Spec.HealthCheckNodePort = 0
	}
	next.Spec.LoadBalancerClass = nil
	next.Spec.AllocateLoadBalancerNodePorts = nil
}

// RequestedPoolAddresses returns the AddressPool addresses that a Service requests.
func RequestedPoolAddresses(s *corev1.Service) []netip.Addr {
	var out []netip.Addr
	if a, err := netip.ParseAddr(s.Spec.LoadBalancerIP); err == nil && Balanced(s) {
		out = append(out, a)
	}
	for _, text := range s.Spec.ExternalIPs {
		if a, err := netip.ParseAddr(text); err == nil && !slices.Contains(out, a) {
			out = append(out, a)
		}
	}
	return out
}

// OnNodes reports whether a Service is exposed on the nodes' own addresses. That is the case if no
// AddressPool exists, or none existed when the Service was created. pools is whether an AddressPool
// exists.
func OnNodes(s *corev1.Service, pools bool) bool {
	return Balanced(s) && s.Spec.LoadBalancerIP == "" &&
		(!pools || len(s.Status.LoadBalancer.Ingress) > 0 || s.Annotations[AnnotationGatewayPorts] == GatewayPortsOnNodes)
}

// SourceRanges returns the client ranges that may connect to a Service from outside. An empty
// result allows all clients.
func SourceRanges(s *corev1.Service) []netip.Prefix {
	var out []netip.Prefix
	for _, text := range s.Spec.LoadBalancerSourceRanges {
		if r, err := netip.ParsePrefix(strings.TrimSpace(text)); err == nil {
			out = append(out, r.Masked())
		}
	}
	return out
}

// IngressAddresses returns a Service's external addresses.
func IngressAddresses(s *corev1.Service) []netip.Addr {
	var out []netip.Addr
	for _, ingress := range s.Status.LoadBalancer.Ingress {
		if a, err := netip.ParseAddr(ingress.IP); err == nil {
			out = append(out, a)
		}
	}
	return out
}

// ServiceReachable is the condition of a LoadBalancer Service that external clients can reach at
// the addresses in its status. If clients cannot reach the Service, the condition's message
// explains why. Other Services have the condition only while one of their externalIPs is unavailable.
const ServiceReachable = "Reachable"

// Reasons for ServiceReachable.
const (
	ReasonReached       = "Reached"
	ReasonNoNode        = "NoNodeReady"
	ReasonNodesExcluded = "NodesExcluded" // the nodes are excluded by a label
	ReasonPortTaken     = "PortTaken"
	ReasonNoEndpoint    = "NoEndpointOnNode" // with externalTrafficPolicy Local
	ReasonNoAddress     = "NoAddress"        // no AddressPool address is available
	ReasonNotInPool     = "NotInPool"        // a requested address is outside every AddressPool
	ReasonNotRouted     = "NotRouted"        // the pool's provider fails to route the address
	ReasonPending       = "Pending"
)

// NotInPool explains why a Service does not have the addresses that it requests.
func NotInPool(addrs []netip.Addr) string {
	list := make([]string, len(addrs))
	for i, a := range addrs {
		list[i] = a.String()
	}
	if len(list) == 1 {
		return list[0] + " is not in any AddressPool; add it to a pool, or remove it from the Service"
	}
	return strings.Join(list, ", ") + " are not in any AddressPool; add them to a pool, or remove them from the Service"
}

// AwaitsPool reports whether a Service's status shows that it lacks addr, and that it waits for an
// AddressPool.
func AwaitsPool(s *corev1.Service, addr string) bool {
	return slices.ContainsFunc(s.Status.Conditions, func(c metav1.Condition) bool { return c.Type == ServiceReachable && c.Reason == ReasonNotInPool }) &&
		!slices.ContainsFunc(s.Status.LoadBalancer.Ingress, func(i corev1.LoadBalancerIngress) bool { return i.IP == addr })
}

// UnreachableReason returns why a Service is not reachable externally, or not through every node.
// It returns "" if there is no problem.
func UnreachableReason(s *corev1.Service) string {
	for _, c := range s.Status.Conditions {
		if c.Type == ServiceReachable && (c.Status == metav1.ConditionFalse || c.Reason != ReasonReached) {
			return c.Message
		}
	}
	return ""
}

func serviceHealth(s *corev1.Service, _ func() []*corev1.Pod) kind.Health {
	if why := UnreachableReason(s); why != "" {
		return kind.Health{Problems: []string{fmt.Sprintf("service %s/%s: %s", s.Namespace, s.Name, why)}}
	}
	return kind.Health{}
}

// externalText formats a Service's external addresses for a table.
func externalText(s *corev1.Service) string {
	var out []string
	for _, a := range IngressAddresses(s) {
		out = append(out, a.String())
	}
	if len(out) == 0 && s.Spec.Type == corev1.ServiceTypeLoadBalancer {
		return "<pending>"
	}
	return kind.OrNone(strings.Join(out, ","))
}

// A Listener is a port on which a host process listens.
type Listener struct {
	Port     int32
	Protocol corev1.Protocol
	Program  string // process name
}

// AddressListener and AddressReturn are Node address types specific to skein.
//
// AddressListener is a port on which a host process listens.
//
// AddressReturn is the address to which other nodes send a Pod's replies if the client's connection
// entered the cluster through this node. A node without this address neither accepts nor forwards
// such replies.
const (
	AddressListener corev1.NodeAddressType = "skein.dev/Listener"
	AddressReturn   corev1.NodeAddressType = "skein.dev/Return"
)

// Address returns the listener as a Node address.
func (l Listener) Address() corev1.NodeAddress {
	return corev1.NodeAddress{Type: AddressListener, Address: fmt.Sprintf("%d/%s %s", l.Port, l.Protocol, l.Program)}
}

// Listeners returns the ports that host processes other than the agent use on a node.
func Listeners(n *corev1.Node) []Listener {
	var out []Listener
	for _, a := range n.Status.Addresses {
		if a.Type != AddressListener {
			continue
		}
		listener := Listener{}
		port, program, _ := strings.Cut(a.Address, " ")
		if _, err := fmt.Sscanf(strings.Replace(port, "/", " ", 1), "%d %s", &listener.Port, &listener.Protocol); err == nil {
			listener.Program = program
			out = append(out, listener)
		}
	}
	return out
}

// PortsTakenOn returns the ports of a Service that host processes on a node were already using. The
// processes keep those ports, so the Service is not reachable on that node.
func PortsTakenOn(s *corev1.Service, n *corev1.Node) []Listener {
	if slices.Contains(IngressAddresses(s), NodeIP(n)) {
		return nil // the Service had the ports first
	}
	var out []Listener
	for _, l := range Listeners(n) {
		if slices.ContainsFunc(s.Spec.Ports, func(p corev1.ServicePort) bool { return p.Port == l.Port && p.Protocol == l.Protocol }) {
			out = append(out, l)
		}
	}
	return out
}

// NodeIP returns the address at which other nodes reach a node, or the zero value if it has not
// published one.
func NodeIP(n *corev1.Node) netip.Addr {
	addr, err := netip.ParseAddrPort(n.Annotations[core.AnnotationAdvertise])
	if err != nil {
		return netip.Addr{}
	}
	return addr.Addr().Unmap()
}

// AcceptsIngress reports whether a node accepts external connections for LoadBalancer Services.
func AcceptsIngress(n *corev1.Node) bool {
	_, excluded := n.Labels[corev1.LabelNodeExcludeBalancers]
	return !excluded
}
