package printer

import (
	"fmt"
	"net"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/consensus/state"
)

// maxEndpoints is the maximum number of addresses shown per port and state.
const maxEndpoints = 50

// An endpointState indicates whether an endpoint receives traffic.
type endpointState uint8

const (
	endpointReady endpointState = iota
	endpointUnready
	endpointDraining // terminating; receives no new requests
)

func stateOf(e *discoveryv1.Endpoint) endpointState {
	c := &e.Conditions
	switch {
	case c.Terminating != nil && *c.Terminating:
		return endpointDraining
	case c.Ready != nil && !*c.Ready:
		return endpointUnready
	}
	return endpointReady // unset conditions mean ready, as in Kubernetes
}

func decodeSlices(rows []*state.Row) ([]*discoveryv1.EndpointSlice, error) {
	out := make([]*discoveryv1.EndpointSlice, 0, len(rows))
	for _, row := range rows {
		s, err := object.Decode[discoveryv1.EndpointSlice](row)
		if err != nil {
			return nil, err
		}
		out = append(out, s)
	}
	return out, nil
}

func (d *description) service(s *corev1.Service) error {
	spec := &s.Spec
	d.put("Type", string(spec.Type))
	if spec.Type == corev1.ServiceTypeExternalName {
		d.put("External name", spec.ExternalName)
		return nil
	}
	d.put("IP", kind.OrNone(spec.ClusterIP))
	d.put("Selector", kind.OrNone(labels.Set(spec.Selector).String()))
	d.externalAccess(s)
	if spec.SessionAffinity == corev1.ServiceAffinityClientIP {
		d.put("Affinity", "client IP")
	}
	if p := spec.InternalTrafficPolicy; p != nil && *p == corev1.ServiceInternalTrafficPolicyLocal {
		d.put("Internal traffic", "only to Pods on the same node")
	}
	if spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal {
		d.put("External traffic", "only to Pods on the same node")
	}
	if spec.PublishNotReadyAddresses {
		d.put("Unready Pods", "also receive traffic")
	}
	slices, err := decodeSlices(d.related.Slices)
	if err != nil {
		return err
	}
	if len(spec.Ports) == 0 {
		d.endpoints(endpointsOf(slices, nil))
		return nil
	}
	d.title("Ports")
	for i := range spec.Ports {
		p := &spec.Ports[i]
		d.title(strings.TrimPrefix(p.Name+" ", " ") + fmt.Sprintf("%d/%s", p.Port, p.Protocol))
		d.put("Target port", p.TargetPort.String())
		if p.NodePort > 0 {
			d.put("Node port", kind.Itoa(p.NodePort))
		}
		d.endpoints(endpointsOf(slices, p))
		d.end()
	}
	d.end()
	return nil
}

// externalAccess prints how clients outside the cluster reach a Service, and which clients are
// allowed.
func (d *description) externalAccess(s *corev1.Service) {
	if at := networking.IngressAddresses(s); len(at) > 0 {
		var out []string
		for _, a := range at {
			out = append(out, a.String())
		}
		d.put("Address", strings.Join(out, ", "))
	}
	if why := networking.UnreachableReason(s); why != "" {
		d.put("Unreachable", why)
	}
	if !networking.Balanced(s) {
		return
	}
	clients := "any (node firewalls do not apply; to restrict clients, set spec.loadBalancerSourceRanges)"
	if list := s.Spec.LoadBalancerSourceRanges; len(list) > 0 {
		clients = strings.Join(list, ", ")
	}
	d.put("Clients", clients)
}

// endpoints prints the ready addresses, then the unready and draining ones.
func (d *description) endpoints(found [endpointDraining + 1][]string) {
	for state, title := range []string{"Endpoints", "Not ready", "Draining"} {
		list := found[state]
		if len(list) == 0 && endpointState(state) != endpointReady {
			continue
		}
		text := kind.OrNone(strings.Join(list[:min(len(list), maxEndpoints)], ", "))
		if more := len(list) - maxEndpoints; more > 0 {
			text += fmt.Sprintf(" and %d more", more)
		}
		d.put(title, text)
	}
}

// endpointsOf returns the addresses behind a Service port, grouped by state. If port is nil, it
// returns the Pod addresses without a port.
func endpointsOf(slices []*discoveryv1.EndpointSlice, port *corev1.ServicePort) [endpointDraining + 1][]string {
	var out [endpointDraining + 1][]string
	for _, s := range slices {
		number := int32(0)
		if port != nil {
			number = slicePort(s, port)
			if number == 0 {
				continue
			}
		}
		for i := range s.Endpoints {
			e := &s.Endpoints[i]
			for _, address := range e.Addresses {
				if number > 0 {
					address = net.JoinHostPort(address, strconv.Itoa(int(number)))
				}
				out[stateOf(e)] = append(out[stateOf(e)], address)
			}
		}
	}
	return out
}

// slicePort returns the port number that an EndpointSlice has for a Service port, or 0 if it has
// none.
func slicePort(s *discoveryv1.EndpointSlice, port *corev1.ServicePort) int32 {
	for i := range s.Ports {
		p := &s.Ports[i]
		name := ""
		protocol := corev1.ProtocolTCP
		if p.Name != nil {
			name = *p.Name
		}
		if p.Protocol != nil {
			protocol = *p.Protocol
		}
		if p.Port != nil && name == port.Name && protocol == port.Protocol {
			return *p.Port
		}
	}
	return 0
}

func (d *description) endpointSlice(s *discoveryv1.EndpointSlice) {
	d.put("Service", kind.OrNone(s.Labels[object.LabelServiceName]))
	var ports []string
	for _, p := range s.Ports {
		if p.Port == nil {
			continue
		}
		text := kind.Itoa(*p.Port)
		if p.Protocol != nil {
			text += "/" + string(*p.Protocol)
		}
		if p.Name != nil && *p.Name != "" {
			text += " (" + *p.Name + ")"
		}
		ports = append(ports, text)
	}
	d.put("Ports", kind.OrNone(strings.Join(ports, ", ")))
	if len(s.Endpoints) == 0 {
		d.put("Endpoints", kind.None)
		return
	}
	d.title(fmt.Sprintf("Endpoints (%d)", len(s.Endpoints)))
	table := [][]string{{"ADDRESS", "STATE", "POD", "NODE"}}
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		pod, node := kind.None, kind.None
		if e.TargetRef != nil {
			pod = e.TargetRef.Name
		}
		if e.NodeName != nil {
			node = *e.NodeName
		}
		table = append(table, []string{strings.Join(e.Addresses, ","), []string{"ready", "not ready", "draining"}[stateOf(e)], pod, node})
	}
	d.table(table)
	d.end()
}

func (d *description) networkPolicy(n *networkingv1.NetworkPolicy) {
	d.put("Selector", selectorText(&n.Spec.PodSelector, "all Pods in the namespace"))
	var types []string
	affects := map[networkingv1.PolicyType]bool{}
	for _, t := range n.Spec.PolicyTypes {
		types = append(types, string(t))
		affects[t] = true
	}
	d.put("Policy types", kind.OrNone(strings.Join(types, ", ")))
	in := policySide{"ingress", "From", "to the selected Pods", affects[networkingv1.PolicyTypeIngress], len(n.Spec.Ingress)}
	d.policySide(in, func(i int) ([]networkingv1.NetworkPolicyPort, []networkingv1.NetworkPolicyPeer) {
		return n.Spec.Ingress[i].Ports, n.Spec.Ingress[i].From
	})
	out := policySide{"egress", "To", "from the selected Pods", affects[networkingv1.PolicyTypeEgress], len(n.Spec.Egress)}
	d.policySide(out, func(i int) ([]networkingv1.NetworkPolicyPort, []networkingv1.NetworkPolicyPeer) {
		return n.Spec.Egress[i].Ports, n.Spec.Egress[i].To
	})
}

// A policySide describes one direction of a NetworkPolicy.
type policySide struct {
	name, peers, direction string
	affects                bool
	rules                  int
}

func (d *description) policySide(s policySide, rule func(int) ([]networkingv1.NetworkPolicyPort, []networkingv1.NetworkPolicyPeer)) {
	switch {
	case !s.affects:
		d.line("Not affecting %s traffic", s.name)
		return
	case s.rules == 0:
		d.line("Allowing %s traffic: none %s", s.name, s.direction)
		return
	}
	d.title("Allowing " + s.name + " traffic")
	for i := range s.rules {
		if i > 0 {
			d.line("or")
		}
		ports, peers := rule(i)
		var texts []string
		for j := range ports {
			texts = append(texts, policyPortText(&ports[j]))
		}
		if len(texts) == 0 {
			texts = []string{"any port"}
		}
		d.putList("To port", texts)
		texts = nil
		for j := range peers {
			texts = append(texts, peerText(&peers[j]))
		}
		if len(texts) == 0 {
			texts = []string{"anywhere"}
		}
		d.putList(s.peers, texts)
		d.flush()
	}
	d.end()
}

func policyPortText(p *networkingv1.NetworkPolicyPort) string {
	text := "any port"
	if p.Port != nil {
		text = p.Port.String()
	}
	if p.EndPort != nil {
		text += "-" + kind.Itoa(*p.EndPort)
	}
	if p.Protocol != nil {
		text += "/" + string(*p.Protocol)
	}
	return text
}

func peerText(p *networkingv1.NetworkPolicyPeer) string {
	if b := p.IPBlock; b != nil {
		if len(b.Except) > 0 {
			return b.CIDR + " except " + strings.Join(b.Except, ", ")
		}
		return b.CIDR
	}
	text := "all Pods"
	if p.PodSelector != nil && len(p.PodSelector.MatchLabels)+len(p.PodSelector.MatchExpressions) > 0 {
		text = "Pods " + metav1.FormatLabelSelector(p.PodSelector)
	}
	if p.NamespaceSelector == nil {
		return text + " in the same namespace"
	}
	return text + " in " + selectorText(p.NamespaceSelector, "all") + " namespaces"
}

func selectorText(s *metav1.LabelSelector, all string) string {
	if len(s.MatchLabels)+len(s.MatchExpressions) == 0 {
		return all
	}
	return metav1.FormatLabelSelector(s)
}
