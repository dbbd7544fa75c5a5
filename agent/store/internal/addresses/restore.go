package addresses

import (
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
)

// DropUnavailable removes the addresses and node ports that a restored Service cannot have, so that
// the Service is assigned new ones and does not block the restore. It returns a description of each
// removed value that external clients use. A Service that was waiting for a pool keeps waiting.
func (a *Allocator) DropUnavailable(svc, saved *corev1.Service) ([]string, error) {
	pools, err := a.pools()
	if err != nil {
		return nil, err
	}
	var dropped []string
	self := ownerName(object.KeyOf(svc))
	unavailable := func(text string) bool {
		addr, err := netip.ParseAddr(text)
		switch owner := a.owner(externalKey(text), self); {
		case err != nil || a.requests(svc, text) || pools[addr] == "" && networking.AwaitsPool(saved, text):
			return false
		case owner != "":
			dropped = append(dropped, fmt.Sprintf("address %s, which is used by %s", text, owner))
		case pools[addr] == "":
			dropped = append(dropped, fmt.Sprintf("address %s, which is not in any AddressPool", text))
		default:
			return false
		}
		return true
	}
	if unavailable(svc.Spec.LoadBalancerIP) {
		svc.Spec.LoadBalancerIP = ""
	}
	svc.Spec.ExternalIPs = slices.DeleteFunc(svc.Spec.ExternalIPs, unavailable)
	addr, err := netip.ParseAddr(svc.Spec.ClusterIP)
	outside := err == nil && !a.ranges.IsClusterIP(addr)
	if outside {
		dropped = append(dropped, fmt.Sprintf("cluster IP %s, because this cluster's --service-cidr is %s", addr, a.ranges.Services()))
	}
	if outside || a.owner(svc.Spec.ClusterIP, self) != "" {
		svc.Spec.ClusterIP = ""
		svc.Spec.ClusterIPs = nil
	}
	for i := range svc.Spec.Ports {
		p := &svc.Spec.Ports[i]
		if owner := a.owner(PortKey(p.NodePort, p.Protocol), self); owner != "" {
			dropped = append(dropped, fmt.Sprintf("node port %d, which is used by %s", p.NodePort, owner))
			p.NodePort = 0
		}
	}
	return dropped, nil
}
