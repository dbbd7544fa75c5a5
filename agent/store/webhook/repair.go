package webhook

import (
	"slices"

	v1 "k8s.io/api/admissionregistration/v1"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
)

// repairs reports whether a request may proceed although the call of failed has failed. That is so
// for the Service, Pods and workloads of failed itself. If failed has no ready endpoint, it is also
// so for those of another webhook without one, because the two may each match the other's Pods.
func (a *Admitter) repairs(failed *hook, r *request) bool {
	return slices.ContainsFunc(a.hooks(), func(h *hook) bool {
		ref := h.ClientConfig.Service
		if ref == nil || ref.Namespace != r.GetNamespace() || !a.serves(ref, r.GetObject()) && !a.serves(ref, r.GetOldObject()) {
			return false
		}
		own := failed.ClientConfig.Service
		return own != nil && (own.Namespace == ref.Namespace && own.Name == ref.Name || a.isDown(own) && a.isDown(ref))
	})
}

// isDown reports whether a Service has no ready endpoint on a node that is up.
func (a *Admitter) isDown(ref *v1.ServiceReference) bool {
	endpoints, err := a.cfg.Client.endpoints(ref)
	return err != nil || !slices.ContainsFunc(endpoints, func(e endpoint) bool { return e.node == "" || !a.cfg.Client.cfg.NodeDown(e.node) })
}

// serves reports whether obj is the Service in ref, a Pod that it selects or a workload of such
// Pods. obj is in the Service's namespace, or nil.
func (a *Admitter) serves(ref *v1.ServiceReference, obj runtime.Object) bool {
	var podLabels labels.Set
	switch o := obj.(type) {
	case *corev1.Service:
		return o.Name == ref.Name
	case *corev1.Pod:
		podLabels = o.Labels
	case *appsv1.Deployment:
		podLabels = o.Spec.Template.Labels
	case *appsv1.ReplicaSet:
		podLabels = o.Spec.Template.Labels
	case *appsv1.StatefulSet:
		podLabels = o.Spec.Template.Labels
	case *appsv1.DaemonSet:
		podLabels = o.Spec.Template.Labels
	default:
		return false
	}
	service, err := a.cfg.Client.service(ref)
	return err == nil && len(service.Spec.Selector) > 0 && labels.SelectorFromSet(service.Spec.Selector).Matches(podLabels)
}
