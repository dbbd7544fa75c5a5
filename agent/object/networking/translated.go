package networking

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
)

// ServiceTranslated is a condition of the Services that have an address of a translated pool. The
// traffic for that address arrives at a node's own address, so the Service needs its ports on the
// nodes. The condition is true once the Service has them, and false while another owner has one.
const ServiceTranslated = "Translated"

// Translated reports whether a Service has its ports on every node because of a translated address.
func Translated(s *corev1.Service) bool {
	return meta.IsStatusConditionTrue(s.Status.Conditions, ServiceTranslated)
}

// Translates reports whether addr is in the pool, and is translated by its provider.
func (p *AddressPool) Translates(addr netip.Addr) bool {
	return p.Spec.Translated && slices.Contains(PoolAddresses(p), addr)
}

// TranslatesFor reports whether a translated address of the pool is allocated to a Service.
func (p *AddressPool) TranslatesFor(s *corev1.Service) bool {
	return p.Spec.Translated && slices.ContainsFunc(p.Status.Uses, func(u AddressUse) bool { return u.Service == s.Namespace+"/"+s.Name })
}
