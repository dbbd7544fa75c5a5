package networking

import (
	"cmp"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// If several LoadBalancer Services request the same port on the nodes, one gets it and the others
// wait, as in clusters whose load balancer has a single address.

// ServiceAwaitsPorts is the condition of a waiting Service, which holds none of its ports on the
// nodes.
const ServiceAwaitsPorts = "AwaitsPorts"

// AwaitsPorts reports whether a Service is waiting for ports that another Service holds.
func AwaitsPorts(s *corev1.Service) bool {
	return meta.IsStatusConditionTrue(s.Status.Conditions, ServiceAwaitsPorts)
}

// ReasonRouterHasPort is the reason of ServiceAwaitsPorts if the router had one of the ports first.
const ReasonRouterHasPort = "RouterHasPort"

// AwaitsRouter reports whether a Service is waiting for a port that the router had first.
func AwaitsRouter(s *corev1.Service) bool {
	return AwaitsPorts(s) && meta.FindStatusCondition(s.Status.Conditions, ServiceAwaitsPorts).Reason == ReasonRouterHasPort
}

// AnnotationComposePorts marks a Service that holds the ports published by a Compose file.
const AnnotationComposePorts = "compose.skein.dev/ports"

// ComposePorts reports whether a Service holds a Compose file's published ports. As in Docker, such
// a Service never waits: it gets the ports immediately or is rejected.
func ComposePorts(s *corev1.Service) bool { return s.Annotations[AnnotationComposePorts] == "true" }

// AwaitPorts marks a Service as waiting for its ports. reason is ReasonPortTaken or
// ReasonRouterHasPort.
func AwaitPorts(s *corev1.Service, reason, why string, at metav1.Time) {
	meta.SetStatusCondition(&s.Status.Conditions, metav1.Condition{
		Type: ServiceAwaitsPorts, Status: metav1.ConditionTrue, Reason: reason, Message: why, LastTransitionTime: at, ObservedGeneration: s.Generation,
	})
}

// TakePorts marks a Service as no longer waiting for its ports.
func TakePorts(s *corev1.Service) {
	meta.RemoveStatusCondition(&s.Status.Conditions, ServiceAwaitsPorts)
}

// PortHeld returns why the waiting Service s must yield its ports to other, or "" if they do not
// conflict.
func PortHeld(s, other *corev1.Service) string {
	if s.Namespace == other.Namespace && s.Name == other.Name {
		return ""
	}
	holder := "service " + other.Namespace + "/" + other.Name
	for _, p := range s.Spec.Ports {
		for _, o := range other.Spec.Ports {
			switch {
			case o.Protocol != p.Protocol:
			case HasNodePorts(&other.Spec) && o.NodePort == p.Port, OnNodes(other, false) && o.Port == p.Port && !AwaitsPorts(other), Translated(other) && o.Port == p.Port:
				return fmt.Sprintf("%s is using port %d/%s on every node", holder, p.Port, p.Protocol)
			case OnNodes(other, false) && o.Port == p.Port && compareAge(other, s) < 0:
				return fmt.Sprintf("%s was created earlier and is also waiting for port %d/%s on every node", holder, p.Port, p.Protocol)
			}
		}
	}
	return ""
}

func compareAge(a, b *corev1.Service) int {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name, b.Name))
}
