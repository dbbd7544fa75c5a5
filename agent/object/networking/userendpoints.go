package networking

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/schema"
)

// User-defined endpoints are for Services without a selector. Every node's load balancer forwards
// the Service's traffic to these endpoints, even if a policy forbids the client to reach their
// addresses directly. Validation therefore rejects addresses that only the cluster allocates.

// AnnotationPodAddresses is set by the cluster on user-defined endpoints. It lists the endpoint
// addresses that belong to Pods in the same namespace. Other addresses in the Pod range receive no
// traffic.
const AnnotationPodAddresses = "skein.dev/pod-addresses"

// maxEndpoints is the maximum number of endpoints per object, as in Kubernetes.
const maxEndpoints = 1000

// AnnotationUserDefined is set by the cluster on a user-defined EndpointSlice whose controller is a
// Service. The slice would otherwise pass for a generated one, whose addresses nodes trust.
const AnnotationUserDefined = "skein.dev/user-defined"

// UserDefined reports whether a user created an EndpointSlice.
func UserDefined(s *discoveryv1.EndpointSlice) bool {
	return kind.BuiltinController(s) == nil || s.Annotations[AnnotationUserDefined] != ""
}

// Selected reports whether an EndpointSlice was generated from its Service's selector.
func Selected(s *discoveryv1.EndpointSlice) bool {
	return !UserDefined(s) && kind.BuiltinController(s).Kind == "Service"
}

// UserDefinedAddresses returns the Service name and addresses of user-defined Endpoints or an
// EndpointSlice. It returns none for other kinds and for slices that the cluster created.
func UserDefinedAddresses(obj kind.Object) (service string, out []string) {
	switch o := obj.(type) {
	case *Endpoints:
		for i := range o.Subsets {
			for _, list := range [][]endpointAddress{o.Subsets[i].Addresses, o.Subsets[i].NotReadyAddresses} {
				for j := range list {
					out = append(out, list[j].IP)
				}
			}
		}
		return o.Name, out
	case *discoveryv1.EndpointSlice:
		if !UserDefined(o) {
			return "", nil
		}
		for i := range o.Endpoints {
			out = append(out, o.Endpoints[i].Addresses...)
		}
		return o.Labels[LabelServiceName], out
	}
	return "", nil
}

// explainEndpoints explains whether an object's endpoints receive traffic, and which of them do
// not.
func explainEndpoints(e *kind.Explanation, obj kind.Object, facts kind.Facts) {
	name, addresses := UserDefinedAddresses(obj)
	owner := kind.BuiltinController(obj)
	if name == "" && obj.GetLabels()[LabelServiceName] == "" {
		e.State = fmt.Sprintf("%s has %s and belongs to no service", e.Object, kind.Count(len(addresses), "endpoint"))
		e.Add("service", e.Now, "The endpoints receive no traffic: the label "+LabelServiceName+" is missing")
		return
	}
	if name == "" || owner != nil && owner.Kind == "Service" && obj.GetAnnotations()[AnnotationUserDefined] == "" {
		if name == "" {
			name = obj.GetLabels()[LabelServiceName]
		}
		e.State = e.Object + " is managed by the cluster for service/" + name
		e.Add("fine", e.Now, "No problems found.")
		return
	}
	e.State = fmt.Sprintf("%s has %s for service/%s", e.Object, kind.Count(len(addresses), "endpoint"), name)
	all := facts.All("Service")
	i := slices.IndexFunc(all, func(o kind.Object) bool { return o.GetNamespace() == obj.GetNamespace() && o.GetName() == name })
	if i < 0 {
		e.Add("service", e.Now, "The endpoints receive no traffic: there is no service "+name)
	} else if svc, ok := all[i].(*corev1.Service); ok && len(svc.Spec.Selector) > 0 {
		e.Add("service", e.Now, "The endpoints receive no traffic: service "+name+" has a selector")
	}
	pods := PodAddresses(obj.GetAnnotations())
	for _, text := range addresses {
		if a, err := netip.ParseAddr(text); err == nil && facts.PodRange().Contains(a) && !slices.Contains(pods, text) {
			e.Add("address", e.Now, text+" receives no traffic: it is in the Pod range, but no Pod in the namespace has that address")
		}
	}
	if len(e.Findings) == 0 {
		e.Add("fine", e.Now, "No problems found.")
	}
}

var sliceRules = []schema.Rule{
	schema.AcceptOnly("addressType", []string{"IPv4", "IPv6"}, "to point to a DNS name, use a Service of type ExternalName"),
	schema.Accept("endpoints.addresses", "endpoints.hostname", "endpoints.conditions.ready", "endpoints.conditions.serving", "endpoints.conditions.terminating",
		"ports.name", "ports.protocol", "ports.port", "ports.appProtocol"),
	schema.ClusterSets("endpoints.nodeName", "endpoints.targetRef", "endpoints.zone", "endpoints.hints", "endpoints.deprecatedTopology"),
}

func defaultSlice(s *discoveryv1.EndpointSlice) {
	if s.AddressType == "" {
		s.AddressType = discoveryv1.AddressTypeIPv4
	}
	for i := range s.Ports {
		schema.SetDefault(&s.Ports[i].Name, "")
		schema.SetDefault(&s.Ports[i].Protocol, corev1.ProtocolTCP)
	}
	for i := range s.Endpoints {
		schema.SetDefault(&s.Endpoints[i].Conditions.Ready, true)
	}
}

func validateSlice(p *schema.Problems, s *discoveryv1.EndpointSlice) {
	// Dual-stack manifests have a slice for each address family, even if one stays empty.
	if s.AddressType == discoveryv1.AddressTypeIPv6 && len(s.Endpoints) > 0 {
		p.Hint("addressType", "use IPv4; an IPv6 slice must have no endpoints", "only IPv4 is supported")
		return
	}
	if len(s.Endpoints) > maxEndpoints {
		p.Add("endpoints", "has %d entries; the limit is %d", len(s.Endpoints), maxEndpoints)
		return
	}
	for i := range s.Endpoints {
		e := &s.Endpoints[i]
		at := schema.Indexed("endpoints", i)
		if len(e.Addresses) == 0 || len(e.Addresses) > 1 && s.Labels[LabelServiceName] != "" {
			p.Hint(at+".addresses", "use one endpoint per address", "has %d addresses, but only the first would be used", len(e.Addresses))
		}
		for j, text := range e.Addresses {
			checkAddress(p, text, schema.Indexed(at+".addresses", j))
		}
		if e.Hostname != nil {
			checkHostname(p, *e.Hostname, at+".hostname")
		}
	}
	checkPorts(p, s.Ports, "ports", s.Labels[LabelServiceName] != "")
}

// checkAddress rejects the addresses that are never valid endpoints, for any user. Package store
// applies the checks that depend on cluster state.
func checkAddress(p *schema.Problems, text, at string) {
	a, err := netip.ParseAddr(text)
	switch {
	case err != nil:
		p.Hint(at, "use an IPv4 address; to point to a DNS name, use a Service of type ExternalName", "%q is not an IP address", schema.Clip(text))
	case !a.Is4():
		p.Hint(at, "use an IPv4 address", "%s: only IPv4 is supported", a)
	case a.IsLoopback():
		p.Hint(at, "use an address that other hosts can reach", "%s is a loopback address, which other hosts cannot reach", a)
	case a.IsLinkLocalUnicast():
		p.Hint(at, "use a routable address", "%s is link-local, a range used by node services and cloud metadata", a)
	default:
		if why := unusable(a); why != "" {
			p.Add(at, "%s is %s", a, why)
		}
	}
}

func checkHostname(p *schema.Problems, name, at string) {
	if name != "" {
		p.Each(at, name, validation.IsDNS1123Label(name))
	}
}

// checkPorts validates ports. They need a number if a Service routes traffic to them.
func checkPorts(p *schema.Problems, ports []discoveryv1.EndpointPort, at string, routed bool) {
	names := map[string]bool{}
	for i := range ports {
		port := &ports[i]
		at := schema.Indexed(at, i)
		switch {
		case port.Port == nil && !routed:
		case port.Port == nil || *port.Port == 0:
			p.Add(at+".port", "is required")
		default:
			p.Between(at+".port", int64(*port.Port), 1, 65535)
		}
		if port.Protocol != nil {
			p.OneOf(at+".protocol", string(*port.Protocol), "TCP", "UDP")
		}
		name := ""
		if port.Name != nil {
			name = *port.Name
		}
		if name != "" {
			p.Each(at+".name", name, validation.IsDNS1123Label(name))
		} else if len(ports) > 1 {
			p.Hint(at+".name", "set it to the port's name in the Service", "is required when there is more than one port")
		}
		if names[name] {
			p.Add(at+".name", "duplicate port name %q", schema.Clip(name))
		}
		names[name] = true
	}
}
