package network

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/store/internal/addresses"
	"github.com/skein-dev/skein/agent/store/internal/request"
	"github.com/skein-dev/skein/internal/project/composenet"
)

// WarnAddresses warns about the requested addresses that a Service does not get.
func (ru *Rules) WarnAddresses(set *request.Set, i int) ([]string, error) {
	svc := set.Out.Objects[i].(*corev1.Service)
	var out []string
	if svc.Spec.LoadBalancerIP != "" && svc.Spec.Type != corev1.ServiceTypeLoadBalancer {
		out = append(out, fmt.Sprintf("service %q: spec.loadBalancerIP: is ignored: the Service is not of type LoadBalancer", svc.Name))
	}
	outside, err := ru.outsidePools(set, svc)
	if len(outside) > 0 {
		out = append(out, fmt.Sprintf("service %q is waiting for an address: %s", svc.Name, networking.NotInPool(outside)))
	}
	return out, err
}

// outsidePools returns the addresses that a Service requests and that no AddressPool contains.
func (ru *Rules) outsidePools(set *request.Set, svc *corev1.Service) ([]netip.Addr, error) {
	requested := networking.RequestedPoolAddresses(svc)
	if len(requested) == 0 {
		return nil, nil
	}
	pools, err := addresses.PoolAddresses(ru.Rows(), addresses.PoolsIn(set.Given))
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(requested, func(addr netip.Addr) bool { return pools[addr] != "" }), nil
}

// exposedPorts returns the ports of a Service that may be more open than its user expects.
func (ru *Rules) exposedPorts(svc *corev1.Service) ([]corev1.ServicePort, error) {
	if !networking.ComposePorts(svc) {
		return svc.Spec.Ports, nil
	}
	project, err := object.ProjectNetworkOf(ru.Rows(), svc.Namespace)
	if err != nil {
		return nil, err
	}
	var origin composenet.Origin
	if project != nil && project.Spec.Origin != nil {
		origin = *project.Spec.Origin
	}

	ipv6Only := strings.Split(svc.Annotations[composenet.AnnotationIPv6Only], ",")
	return slices.DeleteFunc(slices.Clone(svc.Spec.Ports), func(p corev1.ServicePort) bool {
		ofProxy := p.Port == 80 || p.Port == 443 // meant for all clients
		restricted := origin.Restricts(composenet.Port{Number: uint16(p.Port), Protocol: string(p.Protocol)})
		relayed := p.Name != "" && slices.Contains(ipv6Only, p.Name) // the rules for incoming traffic apply
		return ofProxy || restricted || relayed
	}), nil
}

// WarnExposed warns about ports that become publicly reachable, because users tend to assume that
// the nodes' firewalls protect those ports.
func (ru *Rules) WarnExposed(set *request.Set, i int) ([]string, error) {
	svc, ok := set.Out.Objects[i].(*corev1.Service)
	if !ok || set.Out.Results[i].Action == manifest.Unchanged || !networking.Balanced(svc) {
		return nil, nil
	}
	if c := meta.FindStatusCondition(svc.Status.Conditions, networking.ServiceAwaitsPorts); c != nil {
		if c.Reason == networking.ReasonRouterHasPort {
			return []string{fmt.Sprintf("service %q is waiting for an address: %s; use a different port%s", svc.Name, c.Message, addresses.RouterAlternatives)}, nil
		}
		return []string{fmt.Sprintf("service %q is waiting for an address: %s; use a different port or type: NodePort, or "+
			"create an AddressPool so that each Service gets its own address", svc.Name, c.Message)}, nil
	}
	exposed, err := ru.exposedPorts(svc)
	if err != nil {
		return nil, err
	}
	wasExposed := set.Restore != nil
	if wasExposed || len(svc.Spec.LoadBalancerSourceRanges) > 0 || len(exposed) == 0 {
		return nil, nil
	}
	var ports []string
	for _, p := range exposed {
		ports = append(ports, addresses.PortKey(p.Port, p.Protocol))
	}
	where := "every node"
	if svc.Spec.LoadBalancerIP != "" {
		where = svc.Spec.LoadBalancerIP
		if outside, err := ru.outsidePools(set, svc); err != nil || len(outside) > 0 && outside[0].String() == where {
			return nil, err // see WarnAddresses
		}
	} else if !networking.OnNodes(svc, len(ru.Rows().List(object.KindAddressPool, "", "")) > 0) {
		where = "its AddressPool address"
		if networking.ComposePorts(svc) {
			where += " (or on every node, if none is free)"
		}
	}
	if networking.Translated(svc) {
		where = "every node"
	}
	limit := "restrict access with spec.loadBalancerSourceRanges"
	if networking.ComposePorts(svc) {
		p := exposed[0]
		target := p.TargetPort.String()
		if p.Protocol != corev1.ProtocolTCP {
			target += "/" + strings.ToLower(string(p.Protocol))
		}
		limit = fmt.Sprintf(`use "127.0.0.1:%d:%s" in the Compose file to allow access only from the service's own node`, p.Port, target)
	}
	return []string{fmt.Sprintf("service %q exposes %s on %s to all clients, bypassing the nodes' rules for incoming traffic; %s",
		svc.Name, strings.Join(ports, ", "), where, limit)}, nil
}

// WarnMetalLB returns a warning for each MetalLB annotation of a Service that has no effect.
func (ru *Rules) WarnMetalLB(set *request.Set, i int) ([]string, error) {
	svc, ok := set.Out.Objects[i].(*corev1.Service)
	if !ok || svc.Spec.LoadBalancerClass != nil {
		return nil, nil
	}
	var out []string
	for _, key := range slices.Sorted(maps.Keys(svc.Annotations)) {
		for _, prefix := range addresses.MetalLBPrefixes {
			name, found := strings.CutPrefix(key, prefix)
			if !found {
				continue
			}
			if reason := metalLBIgnored(svc, name, svc.Annotations[key]); reason != "" {
				out = append(out, fmt.Sprintf("service %q: annotation %s %s", svc.Name, key, reason))
			}
		}
	}
	return out, nil
}

// metalLBIgnored explains why an annotation has no effect, or returns "" if it is honored.
func metalLBIgnored(svc *corev1.Service, name, value string) string {
	switch {
	case !networking.Balanced(svc):
		return "is ignored: the Service is not of type LoadBalancer"
	case name == "allow-shared-ip":
		return "is ignored: each Service gets its own address; to share one, list all ports in one Service"
	case name != addresses.MetalLBAddresses:
		return "is ignored; request an AddressPool address with spec.loadBalancerIP"
	}
	requested := strings.Split(strings.ReplaceAll(value, " ", ""), ",")
	switch current := svc.Spec.LoadBalancerIP; {
	case current == "" || !slices.Contains(requested, current):
		return fmt.Sprintf("is ignored: %q must be a free IPv4 address in an AddressPool, and spec.loadBalancerIP "+
			"must not be set to a different address; see \"skein get addresspools\"", value)
	case len(requested) > 1:
		return "is honored only for " + current + ": a Service has one IPv4 address"
	}
	return ""
}
