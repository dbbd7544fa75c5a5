package addresses

import (
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/networking"
)

// MetalLBPrefixes are the prefixes of MetalLB's annotations, the current one first.
var MetalLBPrefixes = []string{"metallb.io/", "metallb.universe.tf/"}

// MetalLBAddresses is the only MetalLB annotation that is honored.
const MetalLBAddresses = "loadBalancerIPs"

// metalLBAddress returns the first IPv4 address that a Service requests by annotation.
func metalLBAddress(svc *corev1.Service) (netip.Addr, bool) {
	for _, prefix := range MetalLBPrefixes {
		for text := range strings.SplitSeq(svc.Annotations[prefix+MetalLBAddresses], ",") {
			if addr, err := netip.ParseAddr(strings.TrimSpace(text)); err == nil && addr.Is4() {
				return addr, true
			}
		}
	}
	return netip.Addr{}, false
}

// honorMetalLB copies the address in MetalLB's annotation to spec.loadBalancerIP, if the address is
// a free pool address and the request does not set a different one. It never fails, because earlier
// releases accepted any value in the annotation. Package network reports the annotations that are
// ignored.
func (a *Allocator) honorMetalLB(svc *corev1.Service, self string, pools map[netip.Addr]string) {
	addr, ok := metalLBAddress(svc)
	if !ok || !networking.Balanced(svc) || pools[addr] == "" || a.owner(externalKey(addr.String()), self) != "" {
		return
	}
	if current := svc.Spec.LoadBalancerIP; current == "" || a.requests(svc, current) {
		svc.Spec.LoadBalancerIP = addr.String()
	}
}
