package checks

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/internal/project/proxylabel"
)

func serviceOf(obj object.Object) string { return obj.GetLabels()[release.LabelService] }

// workloadsOf returns the first workload of each service.
func workloadsOf(project []object.Object) map[string]object.Object {
	workloads := map[string]object.Object{}
	for _, obj := range project {
		_, hasPods := object.PodTemplateOf(obj)
		if hasPods && workloads[serviceOf(obj)] == nil {
			workloads[serviceOf(obj)] = obj
		}
	}
	return workloads
}

// declaredPorts returns the container ports that a service publishes, serves a site on, or names in the
// label of a proxy.
func declaredPorts(project []object.Object, service string) map[int32]bool {
	ports := map[int32]bool{}
	for _, obj := range project {
		if serviceOf(obj) != service {
			continue
		}
		for _, port := range portsOf(obj) {
			ports[port] = port != 0
		}
	}
	return ports
}

func portsOf(obj object.Object) (ports []int32) {
	switch obj := obj.(type) {
	case *corev1.Service:
		for _, port := range obj.Spec.Ports {
			ports = append(ports, cmp.Or(port.TargetPort.IntVal, port.Port))
		}
	case *networkingv1.Ingress:
		for _, rule := range obj.Spec.Rules {
			for _, route := range cmp.Or(rule.HTTP, &networkingv1.HTTPIngressRuleValue{}).Paths {
				if backend := route.Backend.Service; backend != nil {
					ports = append(ports, backend.Port.Number)
				}
			}
		}
	}

	template, hasPods := object.PodTemplateOf(obj)
	if !hasPods {
		return ports
	}
	for _, c := range slices.Concat(template.Spec.InitContainers, template.Spec.Containers) {
		for _, port := range c.Ports {
			ports = append(ports, port.ContainerPort)
		}
	}
	for _, site := range proxylabel.Parse(template.Meta.Labels, template.Meta.Annotations) {
		ports = append(ports, site.Port)
	}
	return ports
}
