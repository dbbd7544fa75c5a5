package networking

import corev1 "k8s.io/api/core/v1"

// AnnotationGatewayPorts marks a Service that the leader maintains for a Gateway. Such a Service has
// no endpoints: each node forwards its connections to the node's router.
const AnnotationGatewayPorts = "skein.dev/gateway-ports"

// The values of AnnotationGatewayPorts.
const (
	GatewayPortsOwn = "own" // on the Gateway's own address
	// GatewayPortsOnNodes keeps a LoadBalancer on the nodes' addresses even if an AddressPool exists.
	GatewayPortsOnNodes = "nodes"
)

// ForGateway reports whether s is marked with AnnotationGatewayPorts.
func ForGateway(s *corev1.Service) bool { return s.Annotations[AnnotationGatewayPorts] != "" }
