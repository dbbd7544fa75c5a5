package autoscaling

import (
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/schema"
)

// Annotations for scaling to zero.
const (
	// AnnotationIdleTimeout, on an autoscaler, is how long its target may be unused before it sleeps.
	AnnotationIdleTimeout = "skein.dev/idle-timeout"
	// AnnotationAsleep is the time at which the cluster scaled a Deployment to zero. Without it, a
	// Deployment with zero replicas is off, and requests do not start it.
	AnnotationAsleep = "skein.dev/asleep"
	// AnnotationOnDemand is set by the cluster on the Services of Deployments that may sleep.
	AnnotationOnDemand = networking.AnnotationOnDemand
)

// Values of AnnotationOnDemand.
const (
	// OnDemand makes nodes hold new connections and requests while no endpoint is ready.
	OnDemand = "true"
	// OnDemandClosing makes nodes hold them in any case, because the Pods are about to stop.
	OnDemandClosing = "closing"
)

// ConditionIdle is the condition of an autoscaler whose target sleeps, or cannot sleep.
const ConditionIdle autoscalingv2.HorizontalPodAutoscalerConditionType = "ScaledToZero"

// Reasons of ConditionIdle.
const (
	ReasonAsleep       = "Asleep"
	ReasonCannotWake   = "CannotWake"   // no request could start the target again
	ReasonUsageUnknown = "UsageUnknown" // some nodes do not report their traffic
)

// The default and the limits of AnnotationIdleTimeout.
const (
	DefaultIdleTimeout = 5 * time.Minute
	minIdleTimeout     = time.Second
	maxIdleTimeout     = 30 * 24 * time.Hour
)

// ScalesToZero reports whether an autoscaler lets its target sleep.
func ScalesToZero(a *autoscalingv2.HorizontalPodAutoscaler) bool {
	return a.Spec.MinReplicas != nil && *a.Spec.MinReplicas == 0
}

// IdleTimeout returns how long an autoscaler's target may be unused before it sleeps.
func IdleTimeout(a *autoscalingv2.HorizontalPodAutoscaler) time.Duration {
	if d, err := time.ParseDuration(a.Annotations[AnnotationIdleTimeout]); err == nil {
		return max(d, minIdleTimeout)
	}
	return DefaultIdleTimeout
}

// Asleep reports whether obj is a Deployment that the next request starts.
func Asleep(obj kind.Object) bool {
	d, ok := obj.(*appsv1.Deployment)
	return ok && d.Annotations[AnnotationAsleep] != "" && kind.Deref(d.Spec.Replicas) == 0
}

// Wake gives a sleeping Deployment one replica, and reports whether obj was one. The caller updates
// the generation.
func Wake(obj kind.Object) bool {
	if !Asleep(obj) {
		return false
	}
	d := obj.(*appsv1.Deployment)
	d.Spec.Replicas = new(int32(1))
	delete(d.Annotations, AnnotationAsleep)
	return true
}

// CanWake reports whether a client of a Service can wake its workload. That takes a TCP port, and
// either a cluster IP or an Ingress.
func CanWake(s *corev1.Service, ingresses []*networkingv1.Ingress) bool {
	tcp := func(p corev1.ServicePort) bool { return p.Protocol == "" || p.Protocol == corev1.ProtocolTCP }
	if !networking.AllPorts(s) && !slices.ContainsFunc(s.Spec.Ports, tcp) {
		return false
	}
	return !networking.Headless(s) || Routed(s.Name, ingresses)
}

// Routed reports whether one of the Ingresses has the named Service as a backend.
func Routed(service string, ingresses []*networkingv1.Ingress) bool {
	uses := func(b *networkingv1.IngressBackend) bool {
		return b != nil && b.Service != nil && b.Service.Name == service
	}
	path := func(p networkingv1.HTTPIngressPath) bool { return uses(&p.Backend) }
	rule := func(r networkingv1.IngressRule) bool { return r.HTTP != nil && slices.ContainsFunc(r.HTTP.Paths, path) }
	return slices.ContainsFunc(ingresses, func(ing *networkingv1.Ingress) bool {
		return uses(ing.Spec.DefaultBackend) || slices.ContainsFunc(ing.Spec.Rules, rule)
	})
}

// ServicesOf returns the Services that select the Pods of a Deployment.
func ServicesOf(d *appsv1.Deployment, all []*corev1.Service) []*corev1.Service {
	return slices.DeleteFunc(slices.Clone(all), func(s *corev1.Service) bool {
		return len(s.Spec.Selector) == 0 || s.Spec.Type == corev1.ServiceTypeExternalName || !networking.Selects(s, d.Spec.Template.Labels)
	})
}

// NoWakerText explains why a Deployment without a Service that satisfies CanWake does not sleep.
func NoWakerText(d *appsv1.Deployment) string {
	return fmt.Sprintf("deployment/%[1]s does not sleep, because no request could wake it: it needs a Service with a TCP port and "+
		`either a cluster IP or an Ingress; create one with "skein -n %[2]s expose deploy/%[1]s"`, d.Name, d.Namespace)
}

func validateScaleToZero(p *schema.Problems, a *autoscalingv2.HorizontalPodAutoscaler) {
	if !ScalesToZero(a) {
		return
	}
	if k := a.Spec.ScaleTargetRef.Kind; k != "" && k != "Deployment" {
		p.Hint("spec.minReplicas", `to stop the workload, run "skein scale --replicas 0"`, "cannot be 0, because only a Deployment can be autoscaled to zero")
	}
	if text, ok := a.Annotations[AnnotationIdleTimeout]; ok {
		if d, err := time.ParseDuration(text); err != nil || d < minIdleTimeout || d > maxIdleTimeout {
			p.Hint(schema.Keyed("metadata.annotations", AnnotationIdleTimeout), "use a duration such as 30s, 5m or 2h",
				"%q: must be between 1s and 720h", schema.Clip(text))
		}
	}
}
