package networking

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object/kind"
)

// ServiceEndpointsKind describes ServiceEndpoints.
func ServiceEndpointsKind() *kind.Kind {
	return kind.New(kind.Kind{
		Name: "ServiceEndpoints", APIVersion: kind.Group, Plural: "serviceendpoints", Namespaced: true, Internal: true,
		Restore: kind.RestoreNever, Deletion: kind.DeleteRefused, Writer: kind.RoleNone, Awaits: kind.No, OnDrain: kind.DrainNothing, Without: kind.WithoutParts,
	}, kind.Parts[ServiceEndpoints]{})
}

// ServiceEndpoints combines the EndpointSlices that the cluster maintains for a Service. The
// Kubernetes API serves it as the Service's Endpoints. It is stored because a watch can only resume
// if each version of an object is a single row. Nodes do not use it.
type ServiceEndpoints struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`
	// Subsets omits the kind and namespace of references to Pods.
	Subsets []endpointSubset `json:"subsets,omitempty"`
}

// CombineSlices returns the ServiceEndpoints for a Service's slices. As in Kubernetes, it holds at
// most 1,000 addresses.
func CombineSlices(s *corev1.Service, parts []*discoveryv1.EndpointSlice) *ServiceEndpoints {
	e := EndpointsOf(s, parts)
	out := &ServiceEndpoints{ObjectMeta: e.ObjectMeta}
	out.OwnerReferences = nil
	out.Labels = map[string]string{"endpoints.kubernetes.io/managed-by": "endpoint-controller"}
	maps.Copy(out.Labels, s.Labels)
	if s.Spec.ClusterIP == corev1.ClusterIPNone {
		out.Labels[corev1.IsHeadlessService] = ""
	}
	room := maxEndpoints
	take := func(list []endpointAddress) []endpointAddress {
		if len(list) > room {
			list = list[:room]
			out.Annotations = map[string]string{corev1.EndpointsOverCapacity: "truncated"}
		}
		room -= len(list)
		for i := range list {
			if ref := list[i].TargetRef; ref != nil {
				list[i].TargetRef = &corev1.ObjectReference{Name: ref.Name, UID: ref.UID}
			}
		}
		return list
	}
	for _, subset := range e.Subsets {
		ready, notReady := take(subset.Addresses), take(subset.NotReadyAddresses)
		if len(ready)+len(notReady) == 0 {
			continue
		}
		i := slices.IndexFunc(out.Subsets, func(other endpointSubset) bool { return slices.EqualFunc(other.Ports, subset.Ports, samePort) })
		if i < 0 {
			i = len(out.Subsets)
			out.Subsets = append(out.Subsets, endpointSubset{Ports: subset.Ports})
		}
		into := &out.Subsets[i]
		into.Addresses = append(into.Addresses, ready...)
		into.NotReadyAddresses = append(into.NotReadyAddresses, notReady...)
	}
	return out
}

func samePort(a, b corev1.EndpointPort) bool {
	return a.Name == b.Name && a.Port == b.Port && a.Protocol == b.Protocol
}

// Endpoints returns e as Endpoints. The result shares memory with e.
func (e *ServiceEndpoints) Endpoints() *Endpoints {
	for _, subset := range e.Subsets {
		for _, a := range slices.Concat(subset.Addresses, subset.NotReadyAddresses) {
			if a.TargetRef != nil {
				a.TargetRef.Kind = "Pod"
				a.TargetRef.Namespace = e.Namespace
			}
		}
	}
	return &Endpoints{ObjectMeta: e.ObjectMeta, Subsets: e.Subsets}
}
