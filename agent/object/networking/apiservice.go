package networking

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The Service through which Pods reach the Kubernetes API.
const (
	APIServiceNamespace = metav1.NamespaceDefault
	APIServiceName      = "kubernetes"
	APIServicePort      = 443
	APIServicePortName  = "https"
)

// APIServiceLabels returns the labels of the API's Service. They are the same as in Kubernetes.
func APIServiceLabels() map[string]string {
	return map[string]string{"component": "apiserver", "provider": "kubernetes"}
}

// IsAPIService reports whether s is the API's Service, as opposed to a Service of the same name
// that a user created before the cluster had one.
func IsAPIService(s *corev1.Service) bool {
	return s != nil && s.Name == APIServiceName && s.Namespace == APIServiceNamespace && s.Labels["provider"] == "kubernetes"
}

// APIHosts returns the names and addresses at which clients reach the API on a node. service is the
// API's Service. Both may be nil.
func APIHosts(node *corev1.Node, service *corev1.Service, ranges Ranges) []string {
	hosts := []string{
		"kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local",
		"localhost", "127.0.0.1", "::1", ranges.APIAddress().String(),
	}
	addAddress := func(text string) {
		if addr, err := netip.ParseAddr(text); err == nil && addr.Zone() == "" && !slices.Contains(hosts, addr.String()) {
			hosts = append(hosts, addr.String())
		}
	}
	if IsAPIService(service) {
		addAddress(service.Spec.ClusterIP)
	}
	if node == nil {
		return hosts
	}
	hosts = append(hosts, node.Name)
	for _, a := range node.Status.Addresses {
		if a.Type == corev1.NodeInternalIP || a.Type == corev1.NodeExternalIP {
			addAddress(a.Address)
		}
	}
	return hosts
}
