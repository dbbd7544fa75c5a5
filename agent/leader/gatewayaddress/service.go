package gatewayaddress

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/networking"
)

const (
	serviceSuffix = "-gateway"
	// labelGatewayName is the label that Gateway API requires on generated objects.
	labelGatewayName = "gateway.networking.k8s.io/gateway-name"
)

// serviceName returns the name of a Gateway's Service. A Gateway's name may be longer than that of a
// Service, contain dots, or start with a digit.
func serviceName(gateway string) string {
	if name := gateway + serviceSuffix; len(validation.IsDNS1035Label(name)) == 0 {
		return name
	}
	return "g" + ingress.GatewayAddressName("", gateway) + serviceSuffix
}

// gatewayOf returns the name of the Gateway for which a Service was created, or "".
func gatewayOf(svc *corev1.Service) string {
	if owner := metav1.GetControllerOf(svc); owner != nil && networking.ForGateway(svc) && svc.Name == serviceName(owner.Name) {
		return owner.Name
	}
	return ""
}

// exposure returns the type of a Gateway's Service and its value of AnnotationGatewayPorts. Node
// ports use a LoadBalancer, because a NodePort Service cannot choose its ports freely.
func exposure(spec *ingress.GatewayAddressSpec) (corev1.ServiceType, string) {
	if spec.Type == corev1.ServiceTypeNodePort {
		return corev1.ServiceTypeLoadBalancer, networking.GatewayPortsOnNodes
	}
	return spec.Type, networking.GatewayPortsOwn
}

func sameExposure(svc *corev1.Service, spec *ingress.GatewayAddressSpec) bool {
	serviceType, ports := exposure(spec)
	return svc.Spec.Type == serviceType && svc.Annotations[networking.AnnotationGatewayPorts] == ports
}

// desiredService returns the Service of a Gateway. It keeps the fields of stored, which may be nil,
// that the Gateway does not determine, such as loadBalancerSourceRanges.
func desiredService(spec *ingress.GatewayAddressSpec, stored *corev1.Service) *corev1.Service {
	svc := &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: spec.Namespace, Name: serviceName(spec.Gateway)}}
	if stored != nil {
		svc = stored.DeepCopy()
	}
	svc.Labels = withoutReserved(spec.Labels)
	svc.Annotations = withoutReserved(spec.Annotations)
	if len(validation.IsValidLabelValue(spec.Gateway)) == 0 {
		svc.Labels[labelGatewayName] = spec.Gateway
	}
	svc.OwnerReferences = []metav1.OwnerReference{
		{APIVersion: "gateway.networking.k8s.io/v1", Kind: "Gateway", Name: spec.Gateway, UID: spec.UID, Controller: new(true)},
	}
	svc.Spec.Type, svc.Annotations[networking.AnnotationGatewayPorts] = exposure(spec)
	svc.Spec.Selector = nil
	if svc.Spec.Type == corev1.ServiceTypeLoadBalancer {
		svc.Spec.LoadBalancerIP = cmp.Or(spec.Address, svc.Spec.LoadBalancerIP)
		svc.Spec.AllocateLoadBalancerNodePorts = new(false)
	}
	old := svc.Spec.Ports
	svc.Spec.Ports = nil
	for _, p := range spec.Ports {
		port := corev1.ServicePort{Port: p.Port}
		if i := slices.IndexFunc(old, func(o corev1.ServicePort) bool { return o.Port == p.Port }); i >= 0 {
			port = old[i]
		}
		port.Name = fmt.Sprintf("http-%d", p.Port)
		port.Protocol = corev1.ProtocolTCP
		if p.TLS {
			port.Name = fmt.Sprintf("https-%d", p.Port)
		}
		svc.Spec.Ports = append(svc.Spec.Ports, port)
	}
	return svc
}

// withoutReserved copies labels or annotations, except those that would change how skein treats the
// Service.
func withoutReserved(in map[string]string) map[string]string {
	out := map[string]string{}
	for key, value := range in {
		if !strings.Contains(key, "skein.dev/") {
			out[key] = value
		}
	}
	return out
}
