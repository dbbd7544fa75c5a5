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
	"github.com/skein-dev/skein/agent/object/podspec"
	"github.com/skein-dev/skein/agent/object/schema"
)

// FormatLoadBalancer is the stored format that brought Services of type LoadBalancer.
const FormatLoadBalancer = kind.FormatReleased + 4

func newInService(s *corev1.Service) (format uint32, because string) {
	if AllPorts(s) {
		return podspec.FormatComposeNetworks, "the annotation " + AnnotationAllPorts
	}
	if AwaitsPorts(s) {
		return FormatPortTurn, "waiting for a port of another Service"
	}
	if s.Spec.Type == corev1.ServiceTypeLoadBalancer {
		return FormatLoadBalancer, "spec.type LoadBalancer"
	}
	if len(s.Spec.ExternalIPs) > 0 {
		return FormatLoadBalancer, "spec.externalIPs"
	}
	return 0, ""
}

// HasNodePorts tells whether a Service may have ports of every node.
func HasNodePorts(spec *corev1.ServiceSpec) bool {
	return spec.Type == corev1.ServiceTypeNodePort || spec.Type == corev1.ServiceTypeLoadBalancer
}

// Balanced tells whether the cluster makes a Service reachable from outside at its own port. One
// with a class of its own leaves that to a program of that name.
func Balanced(s *corev1.Service) bool {
	return s.Spec.Type == corev1.ServiceTypeLoadBalancer && s.Spec.LoadBalancerClass == nil
}

func validateLoadBalancer(p *schema.Problems, spec *corev1.ServiceSpec) {
	for i, text := range spec.ExternalIPs {
		if a, err := netip.ParseAddr(text); err != nil || !a.Is4() || spec.Type == corev1.ServiceTypeExternalName || spec.ClusterIP == corev1.ClusterIPNone {
			p.Hint(schema.Indexed("spec.externalIPs", i), "write an address of an AddressPool, on a Service that has an address of its own", "%q cannot lead here", schema.Clip(text))
		}
	}
	if a, err := netip.ParseAddr(spec.LoadBalancerIP); spec.LoadBalancerIP != "" && (err != nil || !a.Is4()) {
		p.Hint("spec.loadBalancerIP", "leave it out: the cluster chooses one", "%q is no address of IPv4", schema.Clip(spec.LoadBalancerIP))
	}
	if spec.Type != corev1.ServiceTypeLoadBalancer {
		for path, given := range map[string]bool{
			"spec.loadBalancerSourceRanges": len(spec.LoadBalancerSourceRanges) > 0, "spec.loadBalancerClass": spec.LoadBalancerClass != nil,
			"spec.loadBalancerIP": spec.LoadBalancerIP != "", "spec.allocateLoadBalancerNodePorts": spec.AllocateLoadBalancerNodePorts != nil,
		} {
			if given {
				p.Hint(path, "remove it, or write type: LoadBalancer", "a Service of type %s has none", spec.Type)
			}
		}
		return
	}
	for i, text := range spec.LoadBalancerSourceRanges {
		switch r, err := netip.ParsePrefix(strings.TrimSpace(text)); {
		case err != nil:
			p.Hint(schema.Indexed("spec.loadBalancerSourceRanges", i), "write a range of addresses: 203.0.113.0/24, or 203.0.113.7/32 for one", "%q is no range of addresses", schema.Clip(text))
		case !r.Addr().Is4():
			p.Hint(schema.Indexed("spec.loadBalancerSourceRanges", i), "remove it", "%s: the cluster's addresses are IPv4", r)
		}
	}
	if class := spec.LoadBalancerClass; class != nil {
		p.Each("spec.loadBalancerClass", *class, validation.IsQualifiedName(*class))
	}
	for i := range spec.Ports {
		a := &spec.Ports[i]
		for j := range spec.Ports {
			if b := &spec.Ports[j]; i != j && a.NodePort == b.Port && a.Protocol == b.Protocol {
				p.Add(schema.Indexed("spec.ports", i)+".nodePort", "%d/%s is the port of %s on every node", a.NodePort, a.Protocol, cmp.Or(b.Name, "another"))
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

// dropLoadBalancer takes away what a patch to another type leaves over.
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
	next.Spec.LoadBalancerClass, next.Spec.AllocateLoadBalancerNodePorts = nil, nil
}

// PoolWants are the addresses of AddressPools that a Service names.
func PoolWants(s *corev1.Service) []netip.Addr {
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

// OnNodes tells whether a Service is reached at the nodes' own addresses: where there is no
// AddressPool, or was none when it came.
func OnNodes(s *corev1.Service, pools bool) bool { //nolint:revive // pools is a fact, not a mode
	return Balanced(s) && s.Spec.LoadBalancerIP == "" && (!pools || len(s.Status.LoadBalancer.Ingress) > 0)
}

// SourceRanges are who may connect to a Service from outside; none: everybody may.
func SourceRanges(s *corev1.Service) []netip.Prefix {
	var out []netip.Prefix
	for _, text := range s.Spec.LoadBalancerSourceRanges {
		if r, err := netip.ParsePrefix(strings.TrimSpace(text)); err == nil {
			out = append(out, r.Masked())
		}
	}
	return out
}

// IngressAddresses are the addresses at which a Service is reached from outside.
func IngressAddresses(s *corev1.Service) []netip.Addr {
	var out []netip.Addr
	for _, one := range s.Status.LoadBalancer.Ingress {
		if a, err := netip.ParseAddr(one.IP); err == nil {
			out = append(out, a)
		}
	}
	return out
}

// ServiceReachable is the condition of a Service of type LoadBalancer that clients outside reach
// it at the addresses of its status; its message says why they do not.
const ServiceReachable = "Reachable"

// Reasons of ServiceReachable.
const (
	ReasonReached       = "Reached"
	ReasonNoNode        = "NoNodeReady"
	ReasonNodesExcluded = "NodesExcluded" // by their label
	ReasonPortTaken     = "PortTaken"
	ReasonNoEndpoint    = "NoEndpointOnNode" // and externalTrafficPolicy is Local
	ReasonNoAddress     = "NoAddress"        // of an AddressPool
	ReasonPending       = "Pending"
)

// Unreached says why clients outside do not reach a Service, or not by all nodes; empty if
// nothing keeps them.
func Unreached(s *corev1.Service) string {
	for _, c := range s.Status.Conditions {
		if c.Type == ServiceReachable && (c.Status == metav1.ConditionFalse || c.Reason != ReasonReached) {
			return c.Message
		}
	}
	return ""
}

func serviceHealth(s *corev1.Service, _ func() []*corev1.Pod) kind.Health {
	if why := Unreached(s); why != "" {
		return kind.Health{Problems: []string{fmt.Sprintf("service %s/%s: %s", s.Namespace, s.Name, why)}}
	}
	return kind.Health{}
}

// externalText lists them for a table.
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

// A Listener is a port that a program of a node listens at.
type Listener struct {
	Port     int32
	Protocol corev1.Protocol
	Program  string // its name
}

// AddressListener and AddressReturn are addresses of a Node that only skein has: a port at which a
// program of it listens, and where others hand back what a Pod answers to a client that the
// node has let in; without that it does not take such answers, or hands back none itself.
const (
	AddressListener corev1.NodeAddressType = "skein.dev/Listener"
	AddressReturn   corev1.NodeAddressType = "skein.dev/Return"
)

// Address is how a Node says of it.
func (l Listener) Address() corev1.NodeAddress {
	return corev1.NodeAddress{Type: AddressListener, Address: fmt.Sprintf("%d/%s %s", l.Port, l.Protocol, l.Program)}
}

// Listeners are the ports of a node that programs of it have, its agent's aside.
func Listeners(n *corev1.Node) []Listener {
	var out []Listener
	for _, a := range n.Status.Addresses {
		if a.Type != AddressListener {
			continue
		}
		one := Listener{}
		port, program, _ := strings.Cut(a.Address, " ")
		if _, err := fmt.Sscanf(strings.Replace(port, "/", " ", 1), "%d %s", &one.Port, &one.Protocol); err == nil {
			one.Program = program
			out = append(out, one)
		}
	}
	return out
}

// PortsTakenOn are those ports of a Service that a program of a node has had before: the program
// keeps them, and the Service is not reached there.
func PortsTakenOn(s *corev1.Service, n *corev1.Node) []Listener {
	if slices.Contains(IngressAddresses(s), NodeIP(n)) {
		return nil // the Service was there first
	}
	var out []Listener
	for _, l := range Listeners(n) {
		if slices.ContainsFunc(s.Spec.Ports, func(p corev1.ServicePort) bool { return p.Port == l.Port && p.Protocol == l.Protocol }) {
			out = append(out, l)
		}
	}
	return out
}

// NodeIP is the address at which other nodes reach a node, zero if it has not said.
func NodeIP(n *corev1.Node) netip.Addr {
	at, err := netip.ParseAddrPort(n.Annotations[core.AnnotationAdvertise])
	if err != nil {
		return netip.Addr{}
	}
	return at.Addr().Unmap()
}

// LetsIn tells whether a node takes connections from outside for Services of type LoadBalancer.
func LetsIn(n *corev1.Node) bool {
	_, excluded := n.Labels[corev1.LabelNodeExcludeBalancers]
	return !excluded
}
