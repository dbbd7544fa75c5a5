package ingress

import (
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/network/route"
)

// AnnotationAddress on a Gateway selects the addresses at which the Gateway answers. On a
// GatewayClass, it sets the default for the Gateways of the class.
const AnnotationAddress = "skein.dev/address"

// The values of AnnotationAddress.
const (
	// AddressRouter, the default, shares the router's ports 80 and 443 with Ingresses and other
	// Gateways. The Gateway's other ports are node ports.
	AddressRouter = "Router"
	// AddressClusterIP and AddressLoadBalancer give the Gateway a Service of that type.
	AddressClusterIP    = "ClusterIP"
	AddressLoadBalancer = "LoadBalancer"
)

// A GatewayAddress lists the ports that a Gateway does not share with Ingresses and other Gateways.
// The leader creates a Service for these ports, and every node forwards the Service's connections
// to its own router.
type GatewayAddress struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	Spec              GatewayAddressSpec   `json:"spec"`
	Status            GatewayAddressStatus `json:"status,omitzero"`
}

// GatewayAddressSpec is the specification of a GatewayAddress.
type GatewayAddressSpec struct {
	// Namespace, Gateway and UID identify the Gateway.
	Namespace string    `json:"namespace"`
	Gateway   string    `json:"gateway"`
	UID       types.UID `json:"uid"`
	// Type is the type of the Service. With NodePort, each port is also its own node port.
	Type corev1.ServiceType `json:"type"`
	// Address is the pool address that a LoadBalancer requests, if any.
	Address string        `json:"address,omitempty"`
	Ports   []GatewayPort `json:"ports"`
	// Labels and Annotations are added to the Service.
	Labels      map[string]string `json:"labels,omitempty"`
	Annotations map[string]string `json:"annotations,omitempty"`
}

// A GatewayPort is a port of one or more listeners.
type GatewayPort struct {
	Port int32 `json:"port"`
	TLS  bool  `json:"tls,omitempty"`
}

// GatewayAddressStatus is the status of a GatewayAddress.
type GatewayAddressStatus struct {
	// Service is the name of the Service, in the Gateway's namespace.
	Service string `json:"service,omitempty"`
	// Ports lists the ports that routers serve.
	Ports []BoundPort `json:"ports,omitempty"`
	// Addresses lists the IP addresses at which the ports are reachable. It is empty for NodePort.
	Addresses []string `json:"addresses,omitempty"`
	// Problem explains why the Gateway has no address, or why some of its ports do not work.
	Problem string `json:"problem,omitempty"`
}

// A BoundPort is a GatewayPort together with the port on which each router listens for it.
type BoundPort struct {
	GatewayPort `json:",inline"`
	Local       uint16 `json:"local"`
}

// Scope returns the scope of the Sites for one of the Gateway's ports.
func (s *GatewayAddressSpec) Scope(port int32) string {
	return route.Scope(s.Namespace, s.Gateway, port)
}

// GatewayAddressName returns the name of a Gateway's GatewayAddress.
func GatewayAddressName(namespace, gateway string) string { return digest(namespace + "/" + gateway) }

// GatewayAddressKind describes GatewayAddresses.
func GatewayAddressKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "GatewayAddress", APIVersion: kind.Group, Internal: true, FreeName: true, NoLabelIndex: true,
		Restore: kind.RestoreNever, Deletion: kind.DeleteRefused, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainNothing,
		Without: kind.WithoutParts,
	}, kind.Parts[GatewayAddress]{})
}
