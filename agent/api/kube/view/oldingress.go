package view

import (
	networkingv1 "k8s.io/api/networking/v1"
	networkingv1beta1 "k8s.io/api/networking/v1beta1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object/schema"
)

// ingressesV1beta1 describes Ingresses in networking.k8s.io/v1beta1. They differ from v1 only in
// their backends.
func ingressesV1beta1(hub resource.Resource, version string) resource.Resource {
	r := conversion[*networkingv1.Ingress, *networkingv1beta1.Ingress]{toOldIngress, fromOldIngress}.resource(hub, version)
	r.New = newObject[networkingv1beta1.Ingress]
	r.NewList = newObject[networkingv1beta1.IngressList]
	return r
}

func toOldIngress(in *networkingv1.Ingress) *networkingv1beta1.Ingress {
	out := recast[*networkingv1beta1.Ingress](in)
	out.TypeMeta = metav1.TypeMeta{}
	if in.Spec.DefaultBackend != nil {
		out.Spec.Backend = new(toOldBackend(in.Spec.DefaultBackend))
	}
	for i, rule := range in.Spec.Rules {
		for j := 0; rule.HTTP != nil && j < len(rule.HTTP.Paths); j++ {
			out.Spec.Rules[i].HTTP.Paths[j].Backend = toOldBackend(&rule.HTTP.Paths[j].Backend)
		}
	}
	return out
}

func fromOldIngress(in *networkingv1beta1.Ingress) *networkingv1.Ingress {
	out := recast[*networkingv1.Ingress](in)
	out.TypeMeta = metav1.TypeMeta{}
	if in.Spec.Backend != nil {
		out.Spec.DefaultBackend = new(fromOldBackend(in.Spec.Backend))
	}
	for i, rule := range in.Spec.Rules {
		for j := 0; rule.HTTP != nil && j < len(rule.HTTP.Paths); j++ {
			path := &out.Spec.Rules[i].HTTP.Paths[j]
			path.Backend = fromOldBackend(&rule.HTTP.Paths[j].Backend)
			schema.SetDefault(&path.PathType, networkingv1.PathTypeImplementationSpecific)
		}
	}
	return out
}

func toOldBackend(b *networkingv1.IngressBackend) networkingv1beta1.IngressBackend {
	out := networkingv1beta1.IngressBackend{Resource: b.Resource}
	if s := b.Service; s != nil {
		out.ServiceName = s.Name
		out.ServicePort = intstr.FromInt32(s.Port.Number)
		if s.Port.Name != "" {
			out.ServicePort = intstr.FromString(s.Port.Name)
		}
	}
	return out
}

func fromOldBackend(b *networkingv1beta1.IngressBackend) networkingv1.IngressBackend {
	out := networkingv1.IngressBackend{Resource: b.Resource}
	if b.ServiceName != "" {
		out.Service = &networkingv1.IngressServiceBackend{
			Name: b.ServiceName, Port: networkingv1.ServiceBackendPort{Name: b.ServicePort.StrVal, Number: b.ServicePort.IntVal},
		}
	}
	return out
}
