package service

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object/networking"
)

// A Compose file publishes ports, and cannot request an address. A cluster's only floating address
// usually belongs to the router, so such a Service would wait forever for one of its own.

// fallsBackToNodes reports whether a Service for published ports uses the nodes' addresses, because the
// pools are exhausted. While its status has those addresses, it requests none from a pool. If a
// port is in use on the nodes, the function adds that to the allocation's reason.
func (w *Controller) fallsBackToNodes(s *corev1.Service, alloc *poolAllocation) (bool, error) {
	if !alloc.exhausted || !isUnpublished(s) {
		return false, nil
	}

	owner, err := w.portOwner(s)
	if err != nil {
		return false, err
	}
	if owner != "" {
		alloc.reason += ", and " + owner + "; publish a different host port"
		return false, nil
	}
	return true, nil
}

// isUnpublished reports whether a Service for published ports has no address and names none.
func isUnpublished(s *corev1.Service) bool {
	if !networking.ComposePorts(s) || !networking.Balanced(s) {
		return false
	}
	return len(s.Status.LoadBalancer.Ingress) == 0 && len(networking.RequestedPoolAddresses(s)) == 0
}
